"""The relay's own events match their descriptions and schemas in docs/operate/events.md."""

import json
import re
from dataclasses import replace
from typing import Any

import pytest
from jsonschema import Draft202012Validator  # type: ignore[import-untyped]

from relay.config.event_examples import ExampleEvent, example_events
from relay.database.connection.pool import Database
from relay.engine.lanes.repair import report_blocked
from relay.operator.destinations.registry import Destinations
from relay.rules.matching.topics import EVENT_TOPICS
from relay.rules.requests.method_and_path import path_values
from tests.support.engine.jobs import Jobs, claim, dead, webhook
from tests.support.engine.reporter import Reporter
from tests.support.engine.store import Store
from tests.support.incident_tracker import check_twice
from tests.support.markdown import blocks, text
from tests.support.queries import Connection, rows

PAGE = "docs/operate/events.md"
ENDPOINT = "ep." + "0" * 20
SERVE_OPS = """INSERT INTO outbox.visit (seen_by, version, every_s, destinations, endpoints)
               VALUES ('r', '1', 600, '{ops}', false)"""


def schemas() -> dict[str, dict[str, object]]:
    """Returns the documented JSON schema of each event's `data` field, by topic."""
    found = re.findall(
        r"^### (relay\.[a-z.]+)\n(?:(?!^#).)*?^```json\n(.*?)^```$", text(PAGE), re.DOTALL | re.MULTILINE
    )
    return {topic: json.loads(schema) for topic, schema in found}


def outline(event: ExampleEvent) -> tuple[object, ...]:
    """Returns the properties that determine whether a template can render an event.

    These are the payload's keys, the keys of its `data`, and the path template fields that have no value.
    """
    absent = {name for name, value in path_values(event, "").items() if value is None}
    return set(event.payload), set(event.payload["data"]), absent


async def test_every_relay_event_matches_its_documented_schema(database: str, connection: Connection) -> None:
    jobs = Jobs(connection)
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('ops', '{relay.*}')")
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('a')")
    async with Database(database, name="events") as connections:
        await jobs.add_many(2, "order-1")
        store = Store(connections, locked_by="events", lease_s=60)
        await store.settle([dead(job, blocks=True) for job in await claim(store)])
        destination = replace(webhook(), blocked_after_s=1e-6)
        await report_blocked(store.database, [destination], ("", 0), limit=10)
        replica = Reporter(connections, failing_after_s=1e-6)
        for step in (replica.fails, replica.fails, replica.delivers):
            await step()
        await connection.execute(
            "INSERT INTO outbox.replay (destination, since, until, rate_per_s, actor, collected_up_to)"
            " VALUES ('a', now(), now(), 1, 'ada', now())"
        )
        await connection.execute("UPDATE outbox.replay SET ended_at = now()")
        await connection.execute(
            "INSERT INTO outbox.backfill (destination, source, next_id, last_id) VALUES ('a', 'b', 1, 2)"
        )
        await connections.transact(("backfill_end", {"destination": "a"}))
        registry = Destinations(connections, actor="ada")
        await registry.pause("a", "closed", for_s=3600)
        await registry.resume("a")
        # No replica serves `a`, so its job is delayed.
        await connection.execute(SERVE_OPS)
        await connection.execute("DELETE FROM outbox.replica; DELETE FROM outbox.job WHERE destination = 'a'")
        await jobs.add(created_at="2020-01-01Z", run_at="2020-01-01Z")
        await check_twice(connections)
        await connection.execute("DELETE FROM outbox.job WHERE destination = 'a'")
        await check_twice(connections)
    await connection.execute(
        "INSERT INTO outbox.endpoint (name, tenant, slot, topics, origin)"
        " VALUES (%s, 'acme', 1, '{*}', 'https://acme.example')",
        [ENDPOINT],
    )
    await connection.execute("UPDATE outbox.endpoint SET failing = true, failing_since = now(), failing_why = '503'")
    await connection.execute("UPDATE outbox.endpoint SET failing = false, state = 'disabled'")
    sent = await rows(connection, "SELECT topic, payload, entity_key, tenant FROM outbox.job WHERE destination = 'ops'")
    described = schemas()
    assert {topic for topic, *_ in sent} == described.keys()
    example = json.loads(blocks(PAGE, "json")[0])
    for topic, payload, entity_key, tenant in sent:
        assert list(payload) == list(example)
        about = ENDPOINT if topic.startswith("relay.endpoint.") else "a"
        assert (payload["type"], payload["version"], payload["destination"]) == (topic, 1, about)
        schema = described[topic]
        Draft202012Validator(schema).validate(payload["data"])
        assert payload["data"].keys() == set(schema.get("properties", {}))  # type: ignore[call-overload]
        assert outline(ExampleEvent(payload, entity_key, tenant)) in map(outline, example_events(topic))


async def test_example_events_match_the_real_events_that_have_no_destination(
    database: str, connection: Connection
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('ops', '{relay.*}')")
    await connection.execute(SERVE_OPS)
    await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('typo', '{}')")
    async with Database(database, name="events") as connections:
        await check_twice(connections)
        await connection.execute("DELETE FROM outbox.job WHERE topic = 'typo'")
        await check_twice(connections)
    await connection.execute("INSERT INTO outbox.operation (actor, verb) VALUES ('ada', 'advance-ids')")
    sent = await rows(connection, "SELECT topic, payload, entity_key, tenant FROM outbox.job")
    assert {topic: outline(ExampleEvent(*event)) for topic, *event in sent} == {
        topic: outline(each)
        for topic in EVENT_TOPICS
        for each in example_events(topic)
        if each.payload["destination"] is None
    }


@pytest.mark.parametrize("topic", EVENT_TOPICS)
def test_example_events_cover_the_nulls_and_list_lengths_that_the_schema_allows(topic: str) -> None:
    schema: Any = schemas()[topic]
    examples = [each.payload["data"] for each in example_events(topic)]
    for data in examples:
        Draft202012Validator(schema).validate(data)
        assert data.keys() == schema.get("properties", {}).keys()
    for name, described in schema.get("properties", {}).items():
        values = [data[name] for data in examples]
        assert (None in values) == ("null" in described.get("type", ()))
        if described.get("type") == "array":
            lengths = sorted(map(len, values))
            assert (lengths[0], lengths[-1]) == (described.get("minItems", 0), described["maxItems"])
