"""Notifies idle replicas, which poll only rarely, of a committed change."""

import contextlib
from collections.abc import Iterable

from relay.database.connection.errors import DATABASE_ERRORS
from relay.database.connection.pool import Database


async def notify_replicas(database: Database, payloads: Iterable[str]) -> None:
    """Sends a NOTIFY for each payload, which is the name of a destination with due jobs or the value of a `Command`.

    Call this after the change has been committed, so that its transaction does not hold PostgreSQL's global NOTIFY lock
    (see wake.sql). Database errors are ignored, because a lost NOTIFY only delays replicas until their next poll.
    """
    if distinct := sorted(set(payloads)):
        with contextlib.suppress(*DATABASE_ERRORS):
            await database.fetch("wake", {"payloads": distinct})
