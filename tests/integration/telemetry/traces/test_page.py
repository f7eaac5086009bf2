"""docs/operate/tracing.md lists exactly the spans and attributes of the code."""

import asyncio
import re
import time

import pytest
from opentelemetry.sdk.trace import ReadableSpan
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from relay.model.delivery import AttemptError, ErrorClass, Job, Response, Settlement
from relay.model.destination import Destination
from relay.model.discard import DiscardedJob
from relay.telemetry.log import CURRENT_DATABASE
from relay.telemetry.traces import Traces
from tests.support.markdown import snippet, table
from tests.support.queries import Connection

PAGE = "docs/operate/tracing.md"
TRACEPARENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
JOB = Job(7, "shop", "t", "customer@secret.example", "key", "application/json", b"payload", {"X": "y"}, 1, 1,
          traceparent=TRACEPARENT, tracestate="congo=t61rcWkgMzE", tenant="acme", database_name="north")  # fmt: skip
SHOP = Destination("shop", "https://user:password@shop.example/path-token?query-token")
FAILED = AttemptError(ErrorClass.STATUS, "500 Internal Server Error", 0.1, 500)


async def spans(*, keys: bool = True) -> list[ReadableSpan]:
    """Returns spans of every kind with all their attributes."""
    exported = InMemorySpanExporter()
    traces = Traces(exported, replica="one", include_keys=keys)
    now_s = time.monotonic()
    token = CURRENT_DATABASE.set("north")
    traces.record_claim(0, now_s)
    traces.record_claim(3, now_s)
    traces.record_settle(2, now_s)
    traces.record_discarded([DiscardedJob(7, "shop", "t", "superseded", 8, TRACEPARENT, None, JOB.entity_key, "key")])
    CURRENT_DATABASE.reset(token)
    with traces.start_attempt(JOB, SHOP) as attempt:
        attempt.record(Response(500, {}, b"no"), Settlement(JOB, "pending", failure=FAILED))
    with pytest.raises(asyncio.CancelledError), traces.start_attempt(JOB, SHOP):
        raise asyncio.CancelledError
    await traces.close()
    return list(exported.get_finished_spans())


async def test_tracing_doc_lists_every_span() -> None:
    names = {span.name.replace("shop", "<destination>") for span in await spans()}
    assert {row[0].strip("`") for row in table(PAGE, "span")} == names
    assert {f"{row[1].upper()}" for row in table(PAGE, "span")} == {span.kind.name for span in await spans()}


async def test_tracing_doc_lists_every_attribute_with_its_spans() -> None:
    found: dict[str, set[str]] = {}
    for span in await spans():
        for attribute in span.attributes or {}:
            found.setdefault(attribute, set()).add(span.name.split()[0])
    every = {"deliver", "discard", "claim", "settle"}
    listed = {
        row[0].strip("`"): every if row[1] == "all" else every & set(re.findall(r"\w+", row[1]))
        for row in table(PAGE, "attribute")
    }
    assert listed == found


async def test_spans_contain_no_secrets() -> None:
    text = "".join(span.to_json() for span in await spans(keys=False))
    assert "shop.example" in text
    for secret in ("user", "password", "path-token", "query-token", "payload", "customer"):
        assert secret not in text.replace("messaging.message.body.size", "")


async def test_documented_sql_example_sets_the_trace_context_for_one_transaction(connection: Connection) -> None:
    await connection.execute(snippet(PAGE, "sql setting").encode())
    await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('t', '{}')")
    found = await connection.execute("SELECT traceparent, tracestate FROM outbox.job ORDER BY id")
    assert await found.fetchall() == [(TRACEPARENT, JOB.tracestate), (None, None)]
