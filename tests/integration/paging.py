"""What makes a list or a change of many jobs take several pages."""

from typing import Any

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.statements import Parameters


class SmallPages(Database):
    """Reads two rows per statement wherever a statement has a width or a batch size."""

    async def transact(self, *statements: tuple[str, Parameters], **options: Any) -> list[list[Row]]:
        narrowed = [(name, {**given, "batch_size": 2}) for name, given in statements]
        return await super().transact(*narrowed, **options)


# How many hours ago the transaction of each job began, by id. The long ones are 7, 8, 12 and 16.
TRANSACTION_AGES_H = [20, 19, 18, 17, 16, 15, 30, 30, 14, 13, 12, 17, 11, 10, 9, 17, 8, 7]
