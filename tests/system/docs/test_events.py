"""docs/operate/events.md describes the events that are sent."""

import asyncio
import json
import logging
import re
import socket
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from typing import Any

import pytest
from aiohttp import web
from jsonschema import Draft202012Validator  # type: ignore[import-untyped]

from relay.database.connection.pool import Database
from relay.database.store.events import report_blocked
from relay.database.store.fleet import Fleet
from relay.database.store.jobs import Store
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.model.served import ServedDestinations
from relay.operator.registry import Destinations
from relay.rules.classify import DETAIL_CHARACTERS
from relay.rules.request import headers
from relay.rules.signing import secret_bytes
from tests.conftest import Connection
from tests.integration.database.jobs import Jobs, claim, dead, webhook
from tests.support.pages import ROOT, blocks, snippet, text
from tests.support.receiver import Arrival, Receiver, status
from tests.support.replica import SECRET

PAGE = "docs/operate/events.md"
URL_SECRET = "the-secret-part"
ENDPOINT = "ep." + "0" * 20

Translate = Callable[..., Awaitable[Any]]


def schemas() -> dict[str, dict[str, object]]:
    """Returns the schema of the data of each event."""
    found = re.findall(
        r"^### (relay\.[a-z.]+)\n(?:(?!^#).)*?^```json\n(.*?)^```$", text(PAGE), re.DOTALL | re.MULTILINE
    )
    return {topic: json.loads(schema) for topic, schema in found}


TEXT = "relay.destination.recovered billing why: it works"
TRANSLATED: dict[str, object] = {
    "slack": {"text": TEXT, "mrkdwn": False, "unfurl_links": False, "unfurl_media": False},
    "teams": {
        "type": "message",
        "attachments": [
            {
                "contentType": "application/vnd.microsoft.card.adaptive",
                "content": {
                    "type": "AdaptiveCard",
                    "version": "1.4",
                    "body": [{"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": TEXT}]}],
                },
            }
        ],
    },
    "pagerduty": {
        "routing_key": "key",
        "event_action": "resolve",
        "dedup_key": "relay.destination.failing billing",
        "payload": {
            "summary": TEXT,
            "source": "outbox-relay",
            "severity": "error",
            "custom_details": {"why": "it works", "count": 0},
        },
    },
}


async def test_every_event_is_as_its_schema_says(database: str, connection: Connection) -> None:
    jobs = Jobs(connection)
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('ops', '{relay.*}')")
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('a')")
    async with Database(database, name="events") as connections:
        await jobs.add_many(2, "order-1")
        store = Store(connections, locked_by="events", lease_s=60)
        await store.settle([dead(job, blocks=True) for job in await claim(store)])
        destination = replace(webhook(), failing_after_s=1e-6, blocked_after_s=1e-6)
        await report_blocked(store.database, [destination], ("", 0), limit=10)
        fleet = Fleet(connections, ServedDestinations(), name="events")
        for error in ("answered 503", "answered 503", None):
            await fleet.report([(destination, error)])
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
    await connection.execute(
        "INSERT INTO outbox.endpoint (name, tenant, slot, topics, origin)"
        " VALUES (%s, 'acme', 1, '{*}', 'https://acme.example')",
        [ENDPOINT],
    )
    await connection.execute("UPDATE outbox.endpoint SET failing = true, failing_since = now(), failing_why = '503'")
    await connection.execute("UPDATE outbox.endpoint SET failing = false, state = 'disabled'")
    sent = await (
        await connection.execute("SELECT topic, payload FROM outbox.job WHERE destination = 'ops'")
    ).fetchall()
    described = schemas()
    assert {topic for topic, _ in sent} == described.keys()
    example = json.loads(blocks(PAGE, "json")[0])
    for topic, payload in sent:
        assert list(payload) == list(example)
        about = ENDPOINT if topic.startswith("relay.endpoint.") else "a"
        assert (payload["type"], payload["version"], payload["destination"]) == (topic, 1, about)
        schema = described[topic]
        Draft202012Validator(schema).validate(payload["data"])
        assert payload["data"].keys() == set(schema.get("properties", {}))  # type: ignore[call-overload]


@pytest.fixture
def translate(receiver: Receiver, monkeypatch: pytest.MonkeyPatch) -> Iterator[Translate]:
    """Sends a signed event to the page's program, which forwards it to `receiver`. Returns the program's response."""
    target = f"{receiver.url()}?key={URL_SECRET}"
    for name, value in {"WEBHOOK_SECRET": SECRET, "TARGET_URL": target, "PAGERDUTY_KEY": "key"}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.syspath_prepend(str(ROOT / "receivers/python"))
    program: dict[str, Any] = {"__name__": "translate"}
    exec(snippet(PAGE, "translate"), program)  # noqa: S102
    client = program["app"].test_client()

    async def send(service: str, data: dict[str, object], topic: str = "relay.job.dead", database: str = "") -> Any:
        body = json.dumps({"type": topic, "destination": "billing", "data": data}).encode()
        job = Job(1, "ops", topic, "billing", "key", "application/json", body, {}, 1, 1, database=database)
        destination = Destination("ops", "http://ops.example/", secrets=(secret_bytes(SECRET),))
        signed = dict(headers(job, destination, int(time.time())))
        return await asyncio.to_thread(client.post, f"/{service}", data=body, headers=signed)

    yield send
    logging.getLogger("httpx").setLevel(logging.NOTSET)


@pytest.mark.parametrize("service", TRANSLATED)
async def test_the_receiver_translates_events_for_other_services(
    translate: Translate, receiver: Receiver, service: str
) -> None:
    answer = await translate(service, {"why": "it works", "count": 0}, "relay.destination.recovered")
    assert answer.status_code == 204
    assert json.loads(receiver.arrivals[-1].body) == TRANSLATED[service]


async def test_each_database_has_its_own_incident(translate: Translate, receiver: Receiver) -> None:
    await translate("pagerduty", {}, "relay.destination.recovered", database="north")
    sent = json.loads(receiver.arrivals[-1].body)
    assert sent["dedup_key"] == "relay.destination.failing billing in north"
    assert sent["payload"]["summary"] == "relay.destination.recovered billing in north"


async def test_a_receivers_text_mentions_nobody_in_slack(translate: Translate, receiver: Receiver) -> None:
    await translate("slack", {"why": "Retry-After '<!channel> &lt; <https://a.example|b>'"})
    escaped = "Retry-After '&lt;!channel&gt; &amp;lt; &lt;https://a.example|b&gt;'"
    assert json.loads(receiver.arrivals[-1].body)["text"] == f"relay.job.dead billing why: {escaped}"


@pytest.mark.parametrize("service", TRANSLATED)
@pytest.mark.parametrize("length", [DETAIL_CHARACTERS, 3000])
async def test_the_reason_is_never_cut_off(translate: Translate, receiver: Receiver, service: str, length: int) -> None:
    why = "w" * length
    await translate(service, {"count": 500, "job_ids": [2**62 + n for n in range(100)], "why": why})
    sent = receiver.arrivals[-1].body.decode()
    assert why in sent
    if service == "pagerduty":
        summary = json.loads(sent)["payload"]["summary"]
        assert why[:DETAIL_CHARACTERS] in summary
        assert len(summary) <= 1024


async def test_a_rate_limit_of_the_service_is_passed_on(translate: Translate, receiver: Receiver) -> None:
    async def limited(_arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=429, headers={"Retry-After": "7"})

    receiver.answer = limited
    answer = await translate("slack", {})
    assert (answer.status_code, answer.headers["Retry-After"]) == (503, "7")


@pytest.mark.parametrize("outcome", [204, 302, 410, 429, "unreachable"])
async def test_the_secret_url_is_never_logged_or_returned(
    translate: Translate,
    receiver: Receiver,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    outcome: int | str,
) -> None:
    caplog.set_level(logging.DEBUG)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        if outcome == "unreachable":
            monkeypatch.setenv("TARGET_URL", f"http://127.0.0.1:{closed.getsockname()[1]}/{URL_SECRET}")
        else:
            receiver.answer = status(outcome)
        answer = await translate("slack", {})
    assert answer.status_code == (204 if outcome == 204 else 503)
    assert URL_SECRET not in caplog.text + answer.text
    assert ("slack did not take the event" in caplog.text) == (outcome != 204)
