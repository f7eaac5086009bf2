"""Checks the committed jobs against the requests and trace spans that were received. Performs no I/O."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from tests.stress.soak.phases import TENANTS, PhaseRun
from tests.support import oracle
from tests.support.telemetry.collector import Span

# The relay's default deadline is 15 s. If a response took more than half of that, a duplicate is tolerated.
SLOW_S = 7.5
#: A job must be accepted within this time, unless its phase allows a delay. This covers two timeouts and their retries.
LATE_S = 60.0


@dataclass(frozen=True, slots=True)
class Job:
    """A row of the ledger. `receiver` is its destination, or the tenant of its endpoint."""

    id: int
    receiver: str
    topic: str
    entity_key: str | None
    key: str
    digest: str
    traceparent: str
    inserted_s: float


@dataclass(frozen=True, slots=True)
class Request:
    """A request logged by webhook.py. nginx received it at `queued_s`, and a worker started on it at `began_s`."""

    receiver: str
    key: str
    digest: str
    traceparent: str | None
    status: int
    queued_s: float
    began_s: float
    ended_s: float


@dataclass
class GuaranteeResult:
    """The result of `check`.

    `broken` lists the offending jobs or keys for each key of `MESSAGES`. `waits_s` is each job's delivery latency.
    """

    broken: dict[str, list[object]] = field(default_factory=lambda: {name: [] for name in MESSAGES})
    waits_s: dict[Job, float] = field(default_factory=dict)
    duplicates: int = 0
    slow: int = 0
    traced: int = 0

    @property
    def faults(self) -> list[str]:
        """One message per violated guarantee."""
        return [f"{MESSAGES[name]}: {len(some)}, such as {some[:5]}" for name, some in self.broken.items() if some]


MESSAGES = {
    "lost": "jobs that were committed and never accepted",
    "strangers": "requests with a key or a body that no committed job has",
    "unsigned": "requests whose signature the receiver refused",
    "repeated": "jobs that arrived again although they were accepted in time",
    "inversions": "jobs that arrived after a later one of their entity",
    "overlaps": "jobs that began while another one of their entity was open",
    "late": f"jobs that waited for more than {LATE_S:g} s without a reason",
    "untraced": "sampled jobs whose delivery cannot be followed from the producer's span to the receiver",
}


def check(
    jobs: Sequence[Job], requests: Iterable[Request], spans: Iterable[Span], day: Sequence[PhaseRun]
) -> GuaranteeResult:
    """Checks the delivery guarantees over the whole soak run. `spans` are the trace spans of delivery attempts."""
    result = GuaranteeResult()
    by_content = {(each.receiver, each.key, each.digest): each for each in jobs}
    accepted: dict[Job, Request] = {}
    seen: list[oracle.Request] = []
    for request in sorted(requests, key=lambda each: each.began_s):
        if request.status == 401:
            result.broken["unsigned"].append(request.key)
        if (job := by_content.get((request.receiver, request.key, request.digest))) is None:
            result.broken["strangers"].append(request.key)
            continue
        lane = None if job.entity_key is None else (job.receiver, job.entity_key)
        is_accepted = request.status == 204
        seen.append(oracle.Request(job.id, lane, request.began_s, request.ended_s, is_accepted, source=request))
        if is_accepted:
            accepted[job] = request
            result.slow += _is_slow(request)
            result.waits_s.setdefault(job, request.ended_s - job.inserted_s)
    _check_delivery(jobs, seen, result)
    result.broken["late"] = [job.id for job, wait_s in result.waits_s.items() if _is_late(job, wait_s, day)]
    _check_traces(accepted, spans, result)
    return result


def _is_slow(request: Request) -> bool:
    return request.ended_s - request.queued_s > SLOW_S


def _is_late(job: Job, wait_s: float, day: Sequence[PhaseRun]) -> bool:
    names = {job.receiver, f"{job.receiver} {job.topic}"}
    excused_s = sum(
        max(0.0, min(each.ended_s, job.inserted_s + wait_s) - max(each.began_s, job.inserted_s))
        for each in day
        if names.intersection(each.phase.waiting)
    )
    return wait_s - excused_s > LATE_S


def _check_delivery(jobs: Iterable[Job], seen: Sequence[oracle.Request], result: GuaranteeResult) -> None:
    in_time = [replace(each, is_accepted=False) if _is_slow(each.source) else each for each in seen]
    result.duplicates = len(oracle.duplicates(seen))
    result.broken["lost"] = oracle.lost(seen, (each.id for each in jobs))
    result.broken["repeated"] = [each.job for each in oracle.duplicates(in_time)]
    result.broken["inversions"] = [each.job for each in oracle.inversions(seen)]
    result.broken["overlaps"] = [later.job for _, later in oracle.overlaps(seen)]


def _check_traces(accepted: Mapping[Job, Request], spans: Iterable[Span], result: GuaranteeResult) -> None:
    delivering = {
        int(each.attributes["messaging.message.id"]): each
        for each in spans
        if each.attributes["outbox.outcome"] == "done"
    }
    for job, request in accepted.items():
        if not job.traceparent.endswith("-01"):
            continue
        span = delivering.get(job.id)
        # Requests to tenant endpoints must not include the trace context.
        expected = None if span is None or job.receiver in TENANTS else _context(span.trace_id, span.span_id)
        links = [_context(each.trace_id, each.span_id) for each in span.links] if span else []
        if links == [job.traceparent[:-3]] and (request.traceparent and request.traceparent[:-3]) == expected:
            result.traced += 1
        else:
            result.broken["untraced"].append(job.id)


def _context(trace_id: str, span_id: str) -> str:
    """A `traceparent` without its flags."""
    return f"00-{trace_id}-{span_id}"
