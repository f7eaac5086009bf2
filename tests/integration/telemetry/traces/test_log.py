"""Log events: their format, and the sensitive data that they must never contain."""

import contextvars
import io
import json
import logging
from collections.abc import Iterator

import psycopg
import pytest
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.telemetry import LogFormat, configure_logging, event, otlp
from relay.telemetry.log import CURRENT_DATABASE
from relay.telemetry.traces import Traces
from tests.support.engine.standalone import new_deliverer
from tests.support.installation import Installation
from tests.support.queries import Connection
from tests.support.receiver import Receiver, status
from tests.support.telemetry.collector import Collector

PAYLOAD = '{"card": 4111}'
BUSY_AT = """
SELECT query_start
  FROM pg_stat_activity
 WHERE application_name LIKE 'relay %' AND datname = current_database()
"""


class Terminal(io.StringIO):
    """A fake stderr that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


@pytest.fixture(autouse=True)
def logging_as_before() -> Iterator[None]:
    """Restores the logging settings after each test."""
    root, relay = logging.getLogger(), logging.getLogger("relay")
    handlers, levels = root.handlers[:], (root.level, relay.level)
    yield
    root.handlers[:] = handlers
    root.setLevel(levels[0])
    relay.setLevel(levels[1])


def printed(monkeypatch: pytest.MonkeyPatch, stream: io.StringIO, form: LogFormat = "auto") -> io.StringIO:
    """Configures logging to `stream`."""
    monkeypatch.setattr("sys.stderr", stream)
    configure_logging("info", form)
    return stream


def test_log_format_is_text_on_a_terminal_and_json_otherwise(monkeypatch: pytest.MonkeyPatch) -> None:
    text, lines = printed(monkeypatch, Terminal()), io.StringIO()
    event(logging.WARNING, "job_dead", job=7, why="503 Service Unavailable")
    assert text.getvalue()[13:] == 'warning job_dead job=7 why="503 Service Unavailable"\n'
    lines = printed(monkeypatch, lines)
    event(logging.WARNING, "job_dead", job=7, why="503 Service Unavailable")
    line = json.loads(lines.getvalue())
    assert line.pop("at").endswith("+00:00")
    assert line == {"level": "warning", "event": "job_dead", "job": 7, "why": "503 Service Unavailable"}


@pytest.mark.parametrize("form", ["json", "text"])
def test_log_event_is_always_one_line(monkeypatch: pytest.MonkeyPatch, form: LogFormat) -> None:
    lines = printed(monkeypatch, io.StringIO(), form)
    event(logging.INFO, "conflict", why="two\nlines \x1b[31mand red", trace_id=None)
    [line] = lines.getvalue().splitlines()
    assert "\x1b" not in line
    assert "trace_id" not in line


@pytest.mark.parametrize("form", ["json", "text"])
def test_control_characters_are_escaped_in_fields_and_tracebacks(
    monkeypatch: pytest.MonkeyPatch, form: LogFormat
) -> None:
    lines = printed(monkeypatch, io.StringIO(), form)
    event(logging.ERROR, "loop_crashed", exc_info=ValueError("Grüße\x9b\u202e"), why="Grüße\x9b\u202e")
    assert lines.getvalue().count("Grüße") == 2
    assert lines.getvalue().replace("\n", "").isprintable()


def test_library_messages_are_logged_without_credentials(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = printed(monkeypatch, io.StringIO())
    logging.getLogger("some.library").warning("no %s", "http://user:password@host/path?token=1 (again)")
    line = json.loads(lines.getvalue())
    assert (line["event"], line["logger"]) == ("library", "some.library")
    assert line["text"] == "no http://…@host/path?… (again)"


def test_library_log_message_includes_the_database_of_the_current_task(monkeypatch: pytest.MonkeyPatch) -> None:
    lines, context = printed(monkeypatch, io.StringIO()), contextvars.copy_context()
    context.run(CURRENT_DATABASE.set, "north")
    context.run(logging.getLogger("some.library").warning, "of one database")
    logging.getLogger("some.library").warning("of the process")
    assert [json.loads(line).get("database") for line in lines.getvalue().splitlines()] == ["north", None]


async def test_invalid_collector_header_is_logged_without_its_value(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = printed(monkeypatch, io.StringIO())
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_HEADERS", "authorization: Bearer the-token")
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:9")
    await otlp.start_traces("one").close()
    assert "Header format invalid" in lines.getvalue()
    assert "the-token" not in lines.getvalue()


@pytest.mark.parametrize("form", ["json", "text"])
async def test_logged_traceback_omits_the_row_that_violated_a_constraint(
    monkeypatch: pytest.MonkeyPatch, connection: Connection, form: LogFormat
) -> None:
    lines = printed(monkeypatch, io.StringIO(), form)
    try:
        try:
            await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('', %s)", (PAYLOAD,))
        except psycopg.Error as refused:
            raise RuntimeError("a settle failed") from refused
    except RuntimeError as bug:
        event(logging.ERROR, "loop_crashed", exc_info=bug)
    found = lines.getvalue()
    assert "test_log.py" in found
    assert "job_topic_is_dotted_words" in found
    assert "a settle failed" in found
    assert PAYLOAD not in found


async def test_crashed_attempt_is_logged_with_its_trace_id(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = printed(monkeypatch, io.StringIO())
    exported = InMemorySpanExporter()
    traces = Traces(exported, replica="one")

    async def crash(*_: object) -> None:
        raise RuntimeError("a bug")

    job = Job(7, "shop", "t", None, "key", "application/json", b"{}", {}, 1, 1)
    deliverer = new_deliverer(crash, traces)  # type: ignore[arg-type]  # `crash` never returns a response
    ended = await deliverer.deliver(job, Destination("shop", "http://shop.example/"))
    await traces.close()
    [span] = exported.get_finished_spans()
    assert span.context is not None
    trace_id = f"{span.context.trace_id:032x}"
    assert json.loads(lines.getvalue())["trace_id"] == trace_id
    assert ended.settlement.failure is not None
    assert ended.settlement.failure.trace_id == trace_id


async def test_dead_letters_and_pauses_are_logged_with_the_trace_id(
    traced: Installation, collector: Collector, receiver: Receiver, connection: Connection
) -> None:
    receiver.responder = status(410)
    async with Receiver(status(500)) as failing:
        once = {"retry": {"max_attempts": 1}}
        traced.configure({"gone": {"url": receiver.url()}, "failing": {"url": failing.url(), **once}})
        await connection.execute(
            "INSERT INTO outbox.job (destination, topic, payload) VALUES ('gone', 't', '{}'), ('failing', 't', '{}')"
        )
        replica = await traced.start()
        paused, dead = await replica.event("destination_paused"), await replica.event("job_dead")
        assert await replica.stop() == 0
    assert paused["trace_id"] in {span.trace_id for span in collector.named("deliver gone")}
    assert [dead["trace_id"]] == [span.trace_id for span in collector.named("deliver failing")]


async def test_breaker_opening_and_closing_are_each_logged_once(
    untraced: Installation, receiver: Receiver, connection: Connection
) -> None:
    receiver.responder = status(500)
    untraced.configure({"shop": {"url": receiver.url()}})
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, payload) SELECT 'shop', 't', '{}' FROM generate_series(1, 40)"
    )
    replica = await untraced.start()
    opened = await replica.event("breaker_opened", destination="shop")
    assert (opened["level"], opened["why"]) == ("warning", "500 Internal Server Error")
    receiver.responder = status(204)
    await replica.event("breaker_closed", destination="shop")
    assert await replica.stop() == 0
    assert (len(replica.logged("breaker_opened")), len(replica.logged("breaker_closed"))) == (1, 1)


async def test_idle_polling_produces_no_log_events_or_spans(
    traced: Installation, collector: Collector, receiver: Receiver, connection: Connection
) -> None:
    traced.environment["RELAY_LOG_LEVEL"] = "debug"
    traced.configure({"shop": {"url": receiver.url()}}, replica={"poll_s": 0.01})
    assert (await traced.command("sync")).code == 0
    replica = await traced.start()
    polls: set[object] = set()
    while len(polls) < 20:
        found = await connection.execute(BUSY_AT)
        polls |= {row[0] for row in await found.fetchall()}
    # Spans are exported when the replica stops, if not earlier.
    assert await replica.stop() == 0
    assert [each["event"] for each in replica.events] == ["replica_started", "stopping", "replica_stopped"]
    assert collector.spans == []
