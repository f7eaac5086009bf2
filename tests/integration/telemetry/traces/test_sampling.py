"""Which attempts are sampled, and which trace context is sent to the receiver."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable

import pytest
from aiohttp import web as http
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from relay.engine.deliver.attempt import Send
from relay.http.sender import Sender
from relay.model.delivery import Job, Response, Settlement
from relay.model.destination import Destination, OAuth2, RequestTemplate
from relay.rules.matching.filter_syntax import parse_filter
from relay.rules.requests.headers import valid_traceparent
from relay.telemetry.traces import Traces
from tests.support.engine.standalone import new_deliverer
from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.queries import Connection
from tests.support.receiver import Arrival, Receiver
from tests.support.responders import first_attempt_of
from tests.support.samples import TRACESTATE, traced_job
from tests.support.telemetry.collector import Collector
from tests.support.telemetry.scrape import ReplicaClient

TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
SPAN_ID = "00f067aa0ba902b7"
SAMPLED = f"00-{TRACE_ID}-{SPAN_ID}-01"
UNSAMPLED = f"00-{TRACE_ID}-{SPAN_ID}-00"
MALFORMED = ["nonsense", "", SAMPLED.upper(), f"00-{'0' * 32}-{SPAN_ID}-01", "ff" + SAMPLED[2:], "x" * 100_000]
SHOP = Destination("shop", "https://shop.example/")

INSERT = "INSERT INTO outbox.job (destination, topic, payload, traceparent) VALUES ('shop', 't', '{}', %s)"


class Lab:
    """Delivers jobs to a fake receiver that returns `status`, and records the request headers and exported spans."""

    def __init__(self, traces: Traces, exported: InMemorySpanExporter) -> None:
        self.status = 204
        self.sent: list[dict[str, str]] = []
        self._traces = traces
        self._exported = exported

    async def deliver(self, *traceparents: str | None, send: Send | None = None) -> list[Settlement]:
        """Delivers one job for each traceparent."""
        deliverer = new_deliverer(send or self._send, self._traces)
        return [
            (await deliverer.deliver(traced_job(number, each), SHOP)).settlement
            for number, each in enumerate(traceparents)
        ]

    async def spans(self) -> list[ReadableSpan]:
        """Returns all exported spans."""
        await self._traces.close()
        return list(self._exported.get_finished_spans())

    async def _send(self, _destination: Destination, headers: list[tuple[str, str]], *_: object) -> Response:
        self.sent.append(dict(headers))
        return Response(self.status, {}, b"")


Sampling = Callable[..., Lab]


@pytest.fixture
async def sampling(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Sampling]:
    """Returns a factory that sets OTEL_TRACES_SAMPLER and OTEL_TRACES_SAMPLER_ARG, and creates a `Lab`."""
    labs: list[Lab] = []

    def make(sampler: str = "", argument: str = "", *, continued: bool = False) -> Lab:
        for name, value in (("OTEL_TRACES_SAMPLER", sampler), ("OTEL_TRACES_SAMPLER_ARG", argument)):
            monkeypatch.setenv(name, value) if value else monkeypatch.delenv(name, raising=False)
        exported = InMemorySpanExporter()
        labs.append(Lab(Traces(exported, replica="one", continue_trace=continued), exported))
        return labs[-1]

    yield make
    for lab in labs:
        await lab.spans()


def sampled_flag(headers: dict[str, str]) -> bool:
    """Returns whether the `traceparent` request header has the sampled flag."""
    assert valid_traceparent(headers["traceparent"])
    return bool(int(headers["traceparent"][-2:], 16) & 1)


def ids(spans: list[ReadableSpan]) -> list[object]:
    """Returns the job id of each span."""
    return [(span.attributes or {})["messaging.message.id"] for span in spans]


@pytest.mark.parametrize(
    ("sampler", "argument", "alone"),
    [
        ("", "", True),
        ("parentbased_always_on", "", True),
        ("parentbased_always_off", "", False),
        ("parentbased_traceidratio", "0", False),
        ("parentbased_traceidratio", "1", True),
    ],
)
async def test_parent_based_samplers_follow_the_producers_sampling_decision(
    sampling: Sampling, sampler: str, argument: str, *, alone: bool
) -> None:
    lab = sampling(sampler, argument)
    await lab.deliver(SAMPLED, UNSAMPLED, None)
    assert [sampled_flag(headers) for headers in lab.sent] == [True, False, alone]
    assert ids(await lab.spans()) == (["0", "2"] if alone else ["0"])


@pytest.mark.parametrize("sampler", ["always_on", "always_off", "traceidratio"])
@pytest.mark.parametrize("prefix", ["", "parentbased_"])
async def test_trace_headers_of_a_child_span_match_those_from_the_otel_sdk(sampling, prefix, sampler):
    def without_span_id(headers):
        return headers["traceparent"][:36], headers["traceparent"][52:], headers["tracestate"]

    rng, propagator = random.Random(1), TraceContextTextMapPropagator()
    producers = [f"00-{rng.getrandbits(128):032x}-{SPAN_ID}-{number % 4:02x}" for number in range(40)]
    lab = sampling(prefix + sampler, "0.5", continued=True)
    tracer, expected = TracerProvider(shutdown_on_exit=False).get_tracer("test"), []
    for each in producers:
        span = tracer.start_span("child", propagator.extract({"traceparent": each, "tracestate": TRACESTATE}))
        propagator.inject(headers := {}, trace.set_span_in_context(span))
        expected.append(without_span_id(headers))

    await lab.deliver(*producers)

    assert list(map(without_span_id, lab.sent)) == expected


async def test_new_trace_is_sampled_by_its_own_id_and_only_the_sampled_flag_varies(sampling):
    lab = sampling("traceidratio", "0.5")
    await lab.deliver(*[None, UNSAMPLED] * 50)
    sent = [headers["traceparent"] for headers in lab.sent]
    assert [sampled_flag(headers) for headers in lab.sent] == [int(each[19:35], 16) < 2**63 for each in sent]
    assert len({int(each[-2:], 16) | 1 for each in sent}) == 1


async def test_jobs_without_a_trace_context_are_sampled_by_ratio(sampling: Sampling) -> None:
    lab = sampling("parentbased_traceidratio", "0.5")
    await lab.deliver(*[None] * 400)
    spans = await lab.spans()
    assert ids(spans) == [str(number) for number, headers in enumerate(lab.sent) if sampled_flag(headers)]
    # The probability that this assertion fails by chance is less than 1 in 10^15.
    assert 120 < len(spans) < 280


async def test_attempt_span_links_to_the_producers_span(sampling: Sampling) -> None:
    lab = sampling()
    await lab.deliver(SAMPLED)
    [span] = await lab.spans()
    [link] = span.links
    assert (f"{link.context.trace_id:032x}", f"{link.context.span_id:016x}") == (TRACE_ID, SPAN_ID)
    assert link.context.trace_state.to_header() == TRACESTATE
    assert span.parent is None
    assert span.context is not None
    assert lab.sent[0]["traceparent"].startswith(f"00-{span.context.trace_id:032x}-{span.context.span_id:016x}-")
    assert span.context.trace_state.to_header() == ""
    assert "tracestate" not in lab.sent[0]


async def test_child_span_inherits_the_producers_trace_and_sampling_decision(sampling: Sampling) -> None:
    lab = sampling(continued=True)
    await lab.deliver(SAMPLED, UNSAMPLED, MALFORMED[0])
    child, alone = await lab.spans()
    assert child.context is not None
    assert child.parent is not None
    assert (f"{child.context.trace_id:032x}", f"{child.parent.span_id:016x}") == (TRACE_ID, SPAN_ID)
    assert child.links == ()
    assert lab.sent[0]["traceparent"] == f"00-{TRACE_ID}-{child.context.span_id:016x}-01"
    assert lab.sent[1]["traceparent"].startswith(f"00-{TRACE_ID}-")
    assert [sampled_flag(headers) for headers in lab.sent] == [True, False, True]
    assert [headers.get("tracestate") for headers in lab.sent] == [TRACESTATE, TRACESTATE, None]
    assert alone.parent is None


async def test_invalid_traceparent_produces_a_span_without_a_link(sampling: Sampling) -> None:
    lab = sampling()
    await lab.deliver(*MALFORMED)
    assert [span.links for span in await lab.spans()] == [()] * len(MALFORMED)
    assert TRACE_ID not in str(lab.sent)


async def test_only_sampled_failures_have_a_trace_id(sampling: Sampling) -> None:
    lab = sampling()
    lab.status = 500
    failures = [settlement.failure for settlement in await lab.deliver(SAMPLED, UNSAMPLED)]
    [span] = await lab.spans()
    assert span.context is not None
    assert [failure and failure.trace_id for failure in failures] == [f"{span.context.trace_id:032x}", None]


async def test_span_outcome_is_released_if_shutdown_prevents_the_request(sampling: Sampling) -> None:
    lab = sampling()
    async with Sender() as sender, Receiver() as provider:
        sender.authenticators.stop()
        guarded = provider.destination(auth=OAuth2(provider.url("/token"), "id", "secret"))
        [settlement] = await lab.deliver(SAMPLED, send=lambda _shop, *request: sender.send(guarded, *request))
    [span] = await lab.spans()
    assert (settlement.counts_as_attempt, (span.attributes or {})["outbox.outcome"]) == (False, "released")


async def test_span_outcome_is_released_if_the_attempt_is_canceled(sampling: Sampling) -> None:
    lab, begun = sampling(), asyncio.Event()

    async def hang(*_: object) -> Response:
        begun.set()
        await asyncio.Event().wait()
        return Response(204, {}, b"")

    attempt = asyncio.create_task(lab.deliver(SAMPLED, send=hang))
    await begun.wait()
    attempt.cancel()
    with pytest.raises(asyncio.CancelledError):
        await attempt
    [span] = await lab.spans()
    assert (span.attributes or {})["outbox.outcome"] == "released"


async def test_job_with_an_invalid_traceparent_is_counted_once_even_if_retried(
    traced: Installation, collector: Collector, receiver: Receiver, connection: Connection
) -> None:
    web = ReplicaClient(free_port())
    traced.environment |= {"OTEL_TRACES_SAMPLER": "parentbased_always_off", "RELAY_WEB_PORT": str(web.port)}
    is_first_of_a_malformed_job = first_attempt_of(1)

    async def fail_once(arrival: Arrival) -> http.StreamResponse:
        return http.Response(status=500 if is_first_of_a_malformed_job(arrival) else 204)

    receiver.responder = fail_once
    traced.configure({"shop": {"url": receiver.url()}})
    for traceparent in (*MALFORMED, UNSAMPLED, None, SAMPLED):
        await connection.execute(INSERT, (traceparent,))
    replica = await traced.start()
    delivered = len(MALFORMED) + 3
    scrape = await web.wait_for_scrape(lambda s: s.value("relay_jobs_delivered_total", destination="shop") == delivered)
    assert scrape.value("relay_jobs_malformed_total", destination="shop") == len(MALFORMED)
    assert len(receiver.arrivals) == delivered + 1
    assert await replica.stop() == 0
    [attempt] = collector.spans
    assert [link.trace_id for link in attempt.links] == [TRACE_ID]


async def test_span_has_the_http_method_from_the_jobs_request_template() -> None:
    exported = InMemorySpanExporter()
    traces = Traces(exported, replica="one")
    hidden = RequestTemplate(
        "hidden", when=parse_filter({"path": "$", "eq": 1}), otherwise=RequestTemplate("hidden", "PUT")
    )
    shop = Destination("shop", "https://shop.example/", requests=(RequestTemplate("gone", "DELETE"), hidden))

    async def accept(*_: object) -> Response:
        return Response(204, {}, b"")

    for topic in ("gone", "other", "hidden"):
        await new_deliverer(accept, traces).deliver(Job(1, "shop", topic, None, "k", "a/b", b"0", {}, 1, 1), shop)
    await traces.close()
    assert [each.attributes["http.request.method"] for each in exported.get_finished_spans()] == [
        "DELETE",
        "POST",
        "PUT",
    ]
