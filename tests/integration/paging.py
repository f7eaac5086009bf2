"""Helpers that force job lists and bulk operations to span several batches."""

from typing import Any

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.statements import Parameters


class SmallPages(Database):
    """A `Database` that sets `batch_size` to 2 in every statement that it runs through `transact`."""

    async def transact(self, *statements: tuple[str, Parameters], **options: Any) -> list[list[Row]]:
        narrowed = [(name, {**given, "batch_size": 2}) for name, given in statements]
        return await super().transact(*narrowed, **options)


# For each job in id order, how many hours ago its transaction began. Jobs 7, 8, 12 and 16 are from long transactions.
TRANSACTION_AGES_H = [20, 19, 18, 17, 16, 15, 30, 30, 14, 13, 12, 17, 11, 10, 9, 17, 8, 7]
