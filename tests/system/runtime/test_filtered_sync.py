"""Syncing only the table rows that match `when`, using the configuration from docs/produce/mirroring.md."""

import signal

import pytest
import yaml
from aiohttp import web

from tests.support.markdown import snippet
from tests.support.queries import rows, until, value

DONE = "SELECT bool_and(status = 'done') FROM outbox.job"
DEAD = "SELECT bool_and(status = 'dead') FROM outbox.job"
FAILURES = "SELECT error_class, detail FROM outbox.attempt"
UPSERT, DELETE = ("POST", "/docs?v=1&primaryKey=id", True), ("DELETE", "/docs/1?v=1", False)


def configure(installation, receiver, path="$.is_public", **otherwise):
    requests = yaml.safe_load(snippet("docs/produce/mirroring.md", "filtered"))["destinations"]["search"]["requests"]
    requests["products.*"]["when"]["path"] = path
    requests["products.*"]["otherwise"] |= otherwise
    installation.configure(
        {"search": {"url": receiver.url("/docs?v=1"), "topics": ["products.*"], "requests": requests}}
    )


def sent(receiver):
    return [(each.method, each.target, bool(each.body)) for each in receiver.arrivals]


@pytest.fixture(autouse=True)
async def replica(installation, connection, receiver):
    configure(installation, receiver)
    await installation.succeed("sync")
    await connection.execute("CREATE TABLE products (id int PRIMARY KEY, is_public boolean, title text)")
    await connection.execute("SELECT outbox.capture('products', shape => 'row')")
    yield await installation.start()
    await connection.execute("DROP TABLE products; DROP SCHEMA outbox_capture CASCADE")


async def test_row_is_upserted_if_it_matches_the_when_condition_and_is_deleted_otherwise(connection, receiver):
    await connection.execute("INSERT INTO products VALUES (1, true)")
    await connection.cursor().executemany("UPDATE products SET is_public = %s", [[False], [None], [True]])
    await connection.execute("DELETE FROM products")
    await until(connection, DONE)
    assert sent(receiver) == [UPSERT, DELETE, DELETE, UPSERT, DELETE]


async def test_renamed_column_causes_a_dead_letter_until_the_when_condition_is_updated(
    installation, connection, receiver, replica
):
    await connection.execute("ALTER TABLE products RENAME is_public TO visible; INSERT INTO products VALUES (1, true)")
    await until(connection, DEAD)
    detail = "`when` cannot be evaluated: the payload has no value at $.is_public"
    assert (await rows(connection, FAILURES), sent(receiver)) == ([("body", detail)], [])

    configure(installation, receiver, "$.visible")
    replica.signal(signal.SIGHUP)
    await replica.event("configuration_read", changed=["destinations.search.requests"])
    await installation.succeed("dead", "redrive", "--all", "--yes")
    await until(connection, DONE)
    assert sent(receiver) == [UPSERT]


async def test_event_whose_oversized_row_was_omitted_becomes_a_dead_letter(connection, receiver):
    await connection.execute("SELECT outbox.capture('products', shape => 'change')")
    await connection.execute("INSERT INTO products VALUES (1, true, repeat('x', 1100000))")
    await until(connection, DEAD)
    [(error_class, detail)] = await rows(connection, FAILURES)
    assert (error_class, "omitted the row" in detail, sent(receiver)) == ("body", True, [])


async def test_neither_a_redrive_nor_a_replay_publishes_a_private_row(installation, connection, receiver):
    await connection.execute("INSERT INTO products VALUES (1, false)")
    await until(connection, DONE)
    job = await value(connection, "SELECT id FROM outbox.job")
    await installation.succeed("dead", "redrive", str(job), "--force", "--yes")
    await until(connection, DONE)
    await installation.succeed("replay", "--destination", "search", "--since", "1h", "--yes")
    await receiver.wait_for(3)
    assert sent(receiver) == [DELETE] * 3


async def test_otherwise_request_has_its_own_success_when_condition(installation, connection, receiver, replica):
    async def proxy_then_receiver(_arrival):
        return web.Response(status=404, text="no route" if len(receiver.arrivals) == 1 else "no document")

    receiver.responder = proxy_then_receiver
    configure(installation, receiver, also_delivered=[404], success_when={"statuses": [404], "contains": "document"})
    replica.signal(signal.SIGHUP)
    await replica.event("configuration_read", changed=["destinations.search.requests"])
    await connection.execute("INSERT INTO products VALUES (1, false)")
    await until(connection, DONE)
    assert sent(receiver) == [DELETE] * 2
