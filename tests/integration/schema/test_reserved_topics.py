"""Only the topics of the relay's own events are reserved. Producers may use every other topic."""

import re

import pytest
from psycopg import errors

from relay.rules.matching.topics import is_event_topic
from tests.support.markdown import text
from tests.support.queries import Connection, column
from tests.support.schema.rows import insert, subscribe

RESERVED = [*re.findall(r"^### (relay\..*)", text("docs/operate/events.md"), re.MULTILINE), "relay.endpoint.disabled"]
FREE = ["relay", "relay.x", "relay.ping", "relay.job", "relay.jobs.dead", "relay.operational", "my.relay.job.dead"]


@pytest.mark.parametrize("destination", [None, "shop"])
async def test_producer_cannot_insert_a_reserved_topic(producer: Connection, destination: str | None) -> None:
    assert "relay.operation" in RESERVED
    for topic in RESERVED:
        with pytest.raises(errors.CheckViolation) as refused:
            await insert(producer, destination=destination, topic=topic)
        assert refused.value.diag.constraint_name == "job_topic_does_not_begin_with_relay"


async def test_unreserved_topics_are_accepted_and_match_the_wildcard_subscription(
    connection: Connection, producer: Connection
) -> None:
    await subscribe(connection, "everything", "*")
    for topic in FREE:
        await insert(producer, destination=None, topic=topic)
    assert await column(connection, "SELECT destination FROM outbox.job") == ["everything"] * len(FREE)


def test_is_event_topic_in_python_matches_the_topics_reserved_in_sql() -> None:
    assert [topic for topic in (*RESERVED, *FREE) if is_event_topic(topic)] == RESERVED


async def test_table_owner_can_insert_a_reserved_topic(connection: Connection) -> None:
    assert await insert(connection, topic="relay.job.dead") == 1


async def test_wildcard_subscription_excludes_reserved_topics(connection: Connection) -> None:
    await subscribe(connection, "everything", "*")
    await subscribe(connection, "events", "relay.*")
    await subscribe(connection, "deaths", "relay.job.*", "*")
    await insert(connection, destination=None, topic="relay.job.dead")
    assert await column(connection, "SELECT destination FROM outbox.job ORDER BY id") == ["deaths", "events"]


async def test_subscriber_lookup_calls_is_event_topic_once_regardless_of_destination_count(
    connection: Connection,
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) SELECT 'd' || n FROM generate_series(1, 100) n")
    async with connection.transaction():
        await connection.execute("SET LOCAL track_functions = 'pl'")
        await connection.execute("SET LOCAL plan_cache_mode = force_generic_plan")
        await connection.execute("SELECT outbox.subscribers('relay.operation')")
        calls = "SELECT calls FROM pg_stat_xact_user_functions WHERE funcname = 'is_event_topic'"
        assert await column(connection, calls) == [1]
