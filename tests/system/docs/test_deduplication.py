"""The examples in docs/receive/deduplication.md process each idempotency key once, even under concurrency."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg
import pytest

from tests.support.markdown import snippet
from tests.support.waiting import WAIT_TIMEOUT_S, eventually_sync

PAGE = "docs/receive/deduplication.md"
Receive = Callable[..., int]


@pytest.fixture
def receiver(new_database: str) -> Iterator[psycopg.Connection[Any]]:
    """A connection to a receiver's database, with the table of idempotency keys and an account table."""
    with psycopg.connect(new_database, autocommit=True) as connection:
        connection.execute(snippet(PAGE, "table").encode())
        connection.execute("CREATE TABLE account AS SELECT 0 AS balance")
        yield connection


@pytest.fixture
def receive() -> Receive:
    """The documented `receive` function without its lock timeout, so that a duplicate waits for the first request."""
    names: dict[str, Any] = {}
    exec(snippet(PAGE, "python").replace("'5s'", "0"), names)  # noqa: S102
    found: Receive = names["receive"]
    return found


def credit(connection: psycopg.Connection[Any], body: bytes) -> None:
    """Adds to the balance. This is not idempotent, so processing a duplicate is detectable."""
    connection.execute("UPDATE account SET balance = balance + %s", (int(body),))


def balance(connection: psycopg.Connection[Any]) -> int:
    """Returns the account's current balance."""
    [row] = connection.execute("SELECT balance FROM account").fetchall()
    return int(row[0])


def test_concurrent_duplicate_requests_are_processed_once(
    receiver: psycopg.Connection[Any], receive: Receive, new_database: str
) -> None:
    together = threading.Barrier(8)

    def copy(key: str) -> int:
        with psycopg.connect(new_database, autocommit=True) as connection:
            together.wait(WAIT_TIMEOUT_S)
            return receive(connection, key, b"10", credit)

    with ThreadPoolExecutor(8) as copies:
        statuses = list(copies.map(copy, ["key-1", "key-2"] * 4))
    assert statuses == [200] * 8
    assert balance(receiver) == 20


def test_duplicate_request_is_processed_if_the_first_request_rolls_back(
    receiver: psycopg.Connection[Any], receive: Receive, new_database: str
) -> None:
    inside, go = threading.Event(), threading.Event()

    def fail(connection: psycopg.Connection[Any], body: bytes) -> None:
        credit(connection, body)
        inside.set()
        assert go.wait(WAIT_TIMEOUT_S)
        raise RuntimeError("after the effect, before the commit")

    def copy(effect: Callable[[psycopg.Connection[Any], bytes], None]) -> int:
        with psycopg.connect(new_database, autocommit=True) as connection:
            return receive(connection, "key-1", b"10", effect)

    with ThreadPoolExecutor(2) as copies:
        first = copies.submit(copy, fail)
        assert inside.wait(WAIT_TIMEOUT_S)
        second = copies.submit(copy, credit)
        _until_one_waits(receiver)
        go.set()
        with pytest.raises(RuntimeError):
            first.result()
        assert second.result() == 200
    assert balance(receiver) == 10


def _until_one_waits(connection: psycopg.Connection[Any]) -> None:
    query = "SELECT count(*) FROM pg_locks WHERE NOT granted"
    eventually_sync(lambda: connection.execute(query).fetchall() == [(1,)], every_s=0)


def test_duplicate_request_gets_409_after_the_lock_timeout(
    receiver: psycopg.Connection[Any], receive: Receive, new_database: str
) -> None:
    statuses = []
    impatient: dict[str, Any] = {}
    exec(snippet(PAGE, "python").replace("'5s'", "'50ms'"), impatient)  # noqa: S102

    def effect(connection: psycopg.Connection[Any], body: bytes) -> None:
        with psycopg.connect(new_database, autocommit=True) as second:
            statuses.append(impatient["receive"](second, "key-1", body, credit))
        credit(connection, body)

    statuses.append(receive(receiver, "key-1", b"10", effect))
    assert statuses == [409, 200]
    assert balance(receiver) == 10


def test_old_keys_are_pruned(receiver: psycopg.Connection[Any]) -> None:
    receiver.execute("INSERT INTO received VALUES ('old', now() - interval '61 days'), ('young', now())")
    receiver.execute(snippet(PAGE, "prune").encode())
    assert receiver.execute("SELECT key FROM received").fetchall() == [("young",)]
