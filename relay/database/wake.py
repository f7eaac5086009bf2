"""Tells idle replicas, which rarely poll, about a change that has been committed."""

import contextlib
from collections.abc import Iterable

from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.pool import Database


async def notify_replicas(database: Database, payloads: Iterable[str]) -> None:
    """Sends a NOTIFY for each payload: a destination that has due jobs, or the value of a `Command`.

    Call it after the transaction of the change has ended; wake.sql says why. It raises no error of the database,
    because the change is committed, and a lost NOTIFY costs only a poll.
    """
    if distinct := sorted(set(payloads)):
        with contextlib.suppress(*DATABASE_ERRORS):
            await database.fetch("wake", {"payloads": distinct})
