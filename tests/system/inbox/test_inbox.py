"""The code of docs/receive/python.md processes each event once, with every driver."""

from collections.abc import Callable, Iterator
from typing import Any

import asyncpg
import psycopg
import pytest
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session

import outbox_receiver as outbox
from outbox_receiver import Event
from tests.support.pages import blocks
from tests.system.producers.test_pages import url

FIRST, SECOND = Event("a", b"1", "t", "order-1", 5), Event("b", b"2", "t", "order-1", 6)
CREDIT = "INSERT INTO effect VALUES ('{}')"


@pytest.fixture
def page() -> dict[str, Any]:
    """The functions of the page."""
    found: dict[str, Any] = {}
    exec("\n".join(blocks("docs/receive/python.md", "python")), found)  # noqa: S102
    return found


@pytest.fixture
def connection(new_database: str) -> Iterator[psycopg.Connection[Any]]:
    """A connection to a receiver's database, with the inbox and a table of effects."""
    with psycopg.connect(new_database, autocommit=True) as connection:
        connection.execute(outbox.SCHEMA.encode())
        connection.execute("CREATE TABLE effect (key text)")
        yield connection


def effects(connection: psycopg.Connection[Any]) -> list[str]:
    """Returns the keys of the events that had an effect."""
    return [key for (key,) in connection.execute("SELECT key FROM effect ORDER BY key").fetchall()]


def process(connection: psycopg.Connection[Any], event: Event) -> None:
    connection.execute(CREDIT.format(event.key).encode())


def test_psycopg(page: dict[str, Any], connection: psycopg.Connection[Any]) -> None:
    for event in (FIRST, SECOND, FIRST):
        page["receive"](connection, event, process)
    assert effects(connection) == ["a", "b"]


async def test_asyncpg(page: dict[str, Any], connection: psycopg.Connection[Any], new_database: str) -> None:
    async def process_asyncpg(driver: Any, event: Event) -> None:
        await driver.execute(CREDIT.format(event.key))

    driver = await asyncpg.connect(url(new_database, "postgresql"))
    for event in (FIRST, SECOND, FIRST):
        await page["receive_asyncpg"](driver, event, process_asyncpg)
    older = await driver.fetchrow(*outbox.asyncpg(Event("c", b"", "t", "order-1", 1), drop_older=True))
    assert older is not None
    await driver.close()
    assert effects(connection) == ["a", "b"]


def test_sqlalchemy(page: dict[str, Any], connection: psycopg.Connection[Any], new_database: str) -> None:
    engine = create_engine(url(new_database, "postgresql+psycopg"))
    with Session(engine) as session:
        for event in (FIRST, SECOND, FIRST):
            page["receive_sqlalchemy"](
                session, event, lambda session, event: session.execute(text(CREDIT.format(event.key)))
            )
        assert session.execute(*outbox.sqlalchemy(Event("c", b"", "t", "order-1", 1), drop_older=True)).first()
    engine.dispose()
    assert effects(connection) == ["a", "b"]


def test_a_rolled_back_effect_leaves_the_event_new(page: dict[str, Any], connection: psycopg.Connection[Any]) -> None:
    def fail(connection: psycopg.Connection[Any], event: Event) -> None:
        process(connection, event)
        raise RuntimeError

    for receive in ("receive", "receive_newest"):
        with pytest.raises(RuntimeError):
            page[receive](connection, FIRST, fail)
    page["receive_newest"](connection, FIRST, process)
    assert effects(connection) == ["a"]


def test_an_older_event_is_dropped_only_where_its_order_counts(
    page: dict[str, Any], connection: psycopg.Connection[Any]
) -> None:
    receive: Callable[..., None] = page["receive_newest"]
    for event in (
        SECOND,
        FIRST,
        Event("copy of an older event", b"", "t", "order-1", 5),
        Event("of another entity", b"", "t", "order-2", 1),
        Event("of no entity", b"", "t", None, 1),
        Event("sent again by an operator", b"", "t", "order-1", 2, redrive=True),
        Event("still older", b"", "t", "order-1", 4),
    ):
        receive(connection, event, process)
    assert effects(connection) == ["b", "of another entity", "of no entity", "sent again by an operator"]
