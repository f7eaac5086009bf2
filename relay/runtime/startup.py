"""How a long-running process connects to the database when it starts."""

import asyncio
import logging
import random
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from relay.config import Settings
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import UNAVAILABLE_ERRORS, raise_if_cancelled
from relay.database.connection.identity import TOKEN_CACHES
from relay.database.connection.pool import Database
from relay.database.schema.migrate import compare_schema_version
from relay.database.schema.migration import SchemaComparison
from relay.errors import DatabaseUnavailableError, SchemaError
from relay.rules.backoff import next_backoff_s
from relay.telemetry import event

T = TypeVar("T")

STARTUP_TIMEOUT_S = 30.0
_LONGEST_PAUSE_S = 2.0
# For this long, a new pool avoids a second connection. A database that has woken is mostly asleep again by then, so a
# second connection would not pay. And the first statements of many databases are slow together, so each would fill its
# pool while the others are being opened.
_WARM_UP_S = 15.0


def log_token_errors() -> None:
    """Installs a callback that logs when the cloud stops issuing database tokens.

    That is usually long before a connection lacks a token.
    """

    def log(provider: str, why: str) -> None:
        event(logging.WARNING, "database_token_failed", provider=provider, why=why)

    TOKEN_CACHES.on_error = log


async def retry_while_unavailable(call: Callable[[], Awaitable[T]], timeout_s: float = STARTUP_TIMEOUT_S) -> T:
    """Repeats `call` while the database is unreachable; after `patience_s` raises the last error."""
    give_up_s = time.monotonic() + timeout_s
    pause_s = 0.0
    while True:
        try:
            return await call()
        except (DatabaseUnavailableError, *UNAVAILABLE_ERRORS) as error:
            raise_if_cancelled()
            left_s = give_up_s - time.monotonic()
            if left_s <= 0:
                raise
            if not pause_s:
                event(logging.WARNING, "database_awaited", why=str(error), for_s=timeout_s)
            pause_s = next_backoff_s(pause_s, 0.1, _LONGEST_PAUSE_S)
            await asyncio.sleep(min(left_s, pause_s * random.uniform(0.5, 1.5)))


async def wait_for_schema(settings: Settings, timeout_s: float = STARTUP_TIMEOUT_S) -> SchemaComparison:
    """Returns how the database's schema compares with this version's. Raises SchemaError if it cannot be used."""
    database = settings.database
    comparison = await retry_while_unavailable(
        lambda: compare_schema_version(database.current_dsn(), connect_timeout_s=database.connect_timeout_s), timeout_s
    )
    if not comparison.usable:
        raise SchemaError(comparison.message)
    return comparison


def create_pool(
    database: DatabaseSection,
    name: str,
    *,
    on_warning: Callable[[str], None],
    pool_size: int | None = None,
    stay_connected: bool = True,
    prefer_single: bool = False,
) -> Database:
    """Returns a pool that connects when its context is entered, or, without `stay_connected`, when it is used."""
    return Database(
        database.current_dsn,
        name=name,
        pool_size=pool_size or database.pool_size,
        stay_connected=stay_connected,
        prefer_single=prefer_single,
        warm_up_s=_WARM_UP_S if database.sleeps or (prefer_single and database.name) else 0.0,
        prepared_statements=database.prepared_statements,
        connect_timeout_s=database.connect_timeout_s,
        connection_max_age_s=database.connection_max_age_s,
        statement_timeout_s=database.statement_timeout_s,
        on_warning=on_warning,
    )
