"""The topics of the relay's own events are reserved, and no other topic is."""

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
async def test_a_producer_may_not_insert_a_reserved_topic(producer: Connection, destination: str | None) -> None:
    assert "relay.operation" in RESERVED
    for topic in RESERVED:
        with pytest.raises(errors.CheckViolation) as refused:
            await insert(producer, destination=destination, topic=topic)
        assert refused.value.diag.constraint_name == "job_topic_does_not_begin_with_relay"


async def test_every_other_topic_is_accepted_and_reaches_a_wildcard(
    connection: Connection, producer: Connection
) -> None:
    await subscribe(connection, "everything", "*")
    for topic in FREE:
        await insert(producer, destination=None, topic=topic)
    assert await column(connection, "SELECT destination FROM outbox.job") == ["everything"] * len(FREE)


def test_the_configuration_has_the_same_rule() -> None:
    assert [topic for topic in (*RESERVED, *FREE) if is_event_topic(topic)] == RESERVED


async def test_the_owner_may(connection: Connection) -> None:
    assert await insert(connection, topic="relay.job.dead") == 1


async def test_a_wildcard_does_not_include_reserved_topics(connection: Connection) -> None:
    await subscribe(connection, "everything", "*")
    await subscribe(connection, "events", "relay.*")
    await subscribe(connection, "deaths", "relay.job.*", "*")
    await insert(connection, destination=None, topic="relay.job.dead")
    assert await column(connection, "SELECT destination FROM outbox.job ORDER BY id") == ["deaths", "events"]


async def test_a_look_up_tests_its_topic_once_however_many_destinations_exist(connection: Connection) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) SELECT 'd' || n FROM generate_series(1, 100) n")
    async with connection.transaction():
        await connection.execute("SET LOCAL track_functions = 'pl'")
        await connection.execute("SET LOCAL plan_cache_mode = force_generic_plan")
        await connection.execute("SELECT outbox.subscribers('relay.operation')")
        calls = "SELECT calls FROM pg_stat_xact_user_functions WHERE funcname = 'is_event_topic'"
        assert await column(connection, calls) == [1]
