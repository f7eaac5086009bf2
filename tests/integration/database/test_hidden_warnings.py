"""Warnings that the relay hides by their text stay hidden, and the libraries still give them."""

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
    """Sees the warnings of psycopg and its pool before the relay's filters do."""

    def __init__(self) -> None:
        super().__init__()
        self.texts: list[str] = []

    def filter(self, record: logging.LogRecord) -> bool:
        if record.levelno >= logging.WARNING:
            self.texts.append(str(record.msg))
        return True


@pytest.fixture
def warned() -> Iterator[list[str]]:
    seen, loggers = Warnings(), [logging.getLogger(name) for name in ("psycopg", "psycopg.pool")]
    for logger in loggers:
        logger.filters.insert(0, seen)
    yield seen.texts
    for logger in loggers:
        logger.removeFilter(seen)


def shown(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [each.getMessage() for each in caplog.records if each.name.startswith("psycopg")]


async def test_failed_attempts_to_connect_leave_no_warning(warned: list[str], caplog: pytest.LogCaptureFixture) -> None:
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        dsn = f"host=127.0.0.1 port={refusing.getsockname()[1]} user=relay dbname=absent"
        async with Database(dsn, name="absent", connect_timeout_s=0.2) as pool:
            # One warning is about an attempt, and another about a series of them.
            while len(set(warned)) < 2:
                with pytest.raises(UNAVAILABLE_ERRORS):
                    await pool.transact(("now", {}))
    assert shown(caplog) == []


async def test_a_statement_that_is_cancelled_twice_leaves_no_warning(
    database: str, warned: list[str], caplog: pytest.LogCaptureFixture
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
    # One warning is about the cancellation, and another about the connection that it has closed.
    assert len(set(warned)) >= 2
    assert shown(caplog) == []
