"""The relay filters some psycopg warnings by their text. These tests fail if psycopg changes that text."""

import asyncio
import contextlib
import logging
import socket
from collections.abc import Iterator

import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.database.connection.errors import UNAVAILABLE_ERRORS
from relay.database.connection.pool import Database
from relay.tasks import cancel
from tests.support.proxies.silencing import SilencingProxy


class Warnings(logging.Filter):
    """Records the warnings of psycopg and its pool before the relay's log filters drop them."""

    def __init__(self) -> None:
        super().__init__()
        self.texts: list[str] = []

    def filter(self, record: logging.LogRecord) -> bool:
        if record.levelno >= logging.WARNING:
            self.texts.append(str(record.msg))
        return True


@pytest.fixture
def logged_warnings() -> Iterator[list[str]]:
    seen, loggers = Warnings(), [logging.getLogger(name) for name in ("psycopg", "psycopg.pool")]
    for logger in loggers:
        logger.filters.insert(0, seen)
    yield seen.texts
    for logger in loggers:
        logger.removeFilter(seen)


def shown(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [each.getMessage() for each in caplog.records if each.name.startswith("psycopg")]


async def test_psycopg_warnings_about_failed_connection_attempts_are_suppressed(
    logged_warnings: list[str], caplog: pytest.LogCaptureFixture
) -> None:
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        dsn = f"host=127.0.0.1 port={refusing.getsockname()[1]} user=relay dbname=absent"
        async with Database(dsn, name="absent", connect_timeout_s=0.2) as pool:
            # psycopg logs one warning for a failed attempt, and a different warning when it gives up reconnecting.
            while len(set(logged_warnings)) < 2:
                with pytest.raises(UNAVAILABLE_ERRORS):
                    await pool.transact(("now", {}))
    assert shown(caplog) == []


async def test_psycopg_warnings_about_a_statement_canceled_twice_are_suppressed(
    database: str, logged_warnings: list[str], caplog: pytest.LogCaptureFixture
) -> None:
    async with SilencingProxy(int(str(conninfo_to_dict(database)["port"]))) as proxy:
        sent = asyncio.Event()

        async def borrow() -> None:
            await pool.transact(("now", {}))
            proxy.silence()
            sent.set()
            with contextlib.suppress(*UNAVAILABLE_ERRORS):
                await pool.transact(("now", {}))

        async with Database(make_conninfo(database, port=proxy.port), name="silent", pool_size=1) as pool:
            borrower = asyncio.create_task(borrow())
            await sent.wait()
            await cancel([borrower])
    # psycopg logs one warning for the cancellation, and another for the connection that was closed as a result.
    assert len(set(logged_warnings)) >= 2
    assert shown(caplog) == []
