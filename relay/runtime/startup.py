"""How a long-running process connects to the database when it starts."""

import asyncio
import logging
import random
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from relay.config import Settings
from relay.config.sections import DatabaseSection
from relay.database.connection.faults import UNAVAILABLE, raise_if_cancelled
from relay.database.connection.identity import SUPPLIES
from relay.database.connection.pool import Database
from relay.database.schema.migrate import compare
from relay.database.schema.migration import Comparison
from relay.errors import DatabaseUnavailableError, SchemaError
from relay.rules.backoff import doubled_s
from relay.telemetry import event

T = TypeVar("T")

STARTUP_S = 30.0
_LONGEST_PAUSE_S = 2.0
# For this long, a new pool avoids a second connection. A database that has woken is mostly asleep again by then, so a
# second connection would not pay. And the first statements of many databases are slow together, so each would fill its
# pool while the others are being opened.
_WARM_UP_S = 15.0


def log_token_faults() -> None:
    """Installs a callback that logs when the cloud stops issuing database tokens.

    That is usually long before a connection lacks a token.
    """

    def log(provider: str, why: str) -> None:
        event(logging.WARNING, "database_token_failed", provider=provider, why=why)

    SUPPLIES.on_fault = log


async def retried(call: Callable[[], Awaitable[T]], patience_s: float = STARTUP_S) -> T:
    """Repeats `call` while the database is unreachable; after `patience_s` raises the last error."""
    give_up_s = time.monotonic() + patience_s
    pause_s = 0.0
    while True:
        try:
            return await call()
        except (DatabaseUnavailableError, *UNAVAILABLE) as error:
            raise_if_cancelled()
            left_s = give_up_s - time.monotonic()
            if left_s <= 0:
                raise
            if not pause_s:
                event(logging.WARNING, "database_awaited", why=str(error), for_s=patience_s)
            pause_s = doubled_s(pause_s, 0.1, _LONGEST_PAUSE_S)
            await asyncio.sleep(min(left_s, pause_s * random.uniform(0.5, 1.5)))


async def usable_schema(settings: Settings, patience_s: float = STARTUP_S) -> Comparison:
    """Returns how the database's schema compares with this version's. Raises SchemaError if it cannot be used."""
    database = settings.database
    comparison = await retried(
        lambda: compare(database.current_dsn(), connect_timeout_s=database.connect_timeout_s), patience_s
    )
    if not comparison.usable:
        raise SchemaError(comparison.sentence)
    return comparison


def open_pool(
    database: DatabaseSection,
    name: str,
    *,
    on_warning: Callable[[str], None],
    pool_size: int | None = None,
    stays_connected: bool = True,
    prefers_one: bool = False,
) -> Database:
    """Returns a pool that connects when its context is entered, or, without `stays_connected`, when it is used."""
    return Database(
        database.current_dsn,
        name=name,
        pool_size=pool_size or database.pool_size,
        stays_connected=stays_connected,
        prefers_one=prefers_one,
        warm_up_s=_WARM_UP_S if database.sleeps or (prefers_one and database.name) else 0.0,
        prepared_statements=database.prepared_statements,
        connect_timeout_s=database.connect_timeout_s,
        connection_max_age_s=database.connection_max_age_s,
        statement_timeout_s=database.statement_timeout_s,
        on_warning=on_warning,
    )
