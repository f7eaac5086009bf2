"""All metrics of the relay: name, unit, labels, meaning and the source of the values.

docs/reference/metrics.md lists them.

Labels are the names of databases, destinations, error classes, loops, outcomes, reasons, states, failing topics and the
version, and never an id, a key, a URL, a connection string, an endpoint or a tenant.
"""

import operator
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Literal

from relay import __version__
from relay.model.multidb import SleepState
from relay.telemetry.counters import Buckets, Counters, JobCounters
from relay.telemetry.log import LOG_STREAM
from relay.telemetry.sources import ConnectionStats, DatabaseListSources, MetricSources, OutboxSources, SlotStats

Values = Iterable[tuple[tuple[str, ...], float]]
HistogramValues = Iterable[tuple[tuple[str, ...], Buckets]]


@dataclass(frozen=True, slots=True)
class Instrument:
    """A counter or a gauge. `unit` is a UCUM unit; `values` returns each value with the values of its `labels`.

    `outbox_values` returns those of one database, without the first label, which is its name. `others_values` replaces it for a
    database that shares its label. `combine` makes one value out of those of two destinations or databases.
    `sleep_value` returns the value from the sleep state of a database. A gauge that is `awake_only` has none while it
    sleeps.
    """

    kind: Literal["counter", "gauge"]
    name: str
    unit: str
    labels: tuple[str, ...]
    description: str
    values: Callable[[MetricSources], Values] = lambda _sources: ()
    combine: Callable[[float, float], float] = operator.add
    outbox_values: Callable[[OutboxSources], Values] | None = None
    others_values: Callable[[OutboxSources], Values] | None = None
    sleep_value: Callable[[SleepState], float] | None = None
    awake_only: bool = False


@dataclass(frozen=True, slots=True)
class HistogramInstrument:
    """A histogram. Since each has so many series, it adds up all databases."""

    name: str
    unit: str
    labels: tuple[str, ...]
    description: str
    values: Callable[[Counters], HistogramValues]
    kind: Literal["histogram"] = "histogram"


_DATABASE = ("database",)
_DESTINATION = ("destination",)
_REASON = ("destination", "reason")
#: Why a lane is blocked.
LANE_BLOCK_REASONS = ("backoff", "dead", "paused", "scheduled")


def _jobs(name: str, meaning: str, of: Callable[[JobCounters], int]) -> Instrument:
    def values(outbox: OutboxSources) -> Values:
        return [((destination,), of(counts)) for destination, counts in outbox.counters.by_destination.items()]

    return Instrument("counter", name, "{job}", (*_DATABASE, *_DESTINATION), meaning, outbox_values=values)


def _slots(name: str, meaning: str, of: Callable[[SlotStats], int]) -> Instrument:
    def values(sources: MetricSources) -> Values:
        return [((slots.destination,), of(slots)) for slots in sources.slots()]

    return Instrument("gauge", name, "{slot}", _DESTINATION, meaning, values)


def _connections(name: str, unit: str, meaning: str, of: Callable[[ConnectionStats], int]) -> Instrument:
    return Instrument("gauge", name, unit, (), meaning, lambda sources: [((), of(sources.connections()))])


def _handshakes(sources: MetricSources) -> Values:
    connections = sources.connections()
    return [(("full",), connections.full_handshakes), (("resumed",), connections.resumed_handshakes)]


def _pool(name: str, unit: str, meaning: str, key: str) -> Instrument:
    def values(outbox: OutboxSources) -> Values:
        pool = outbox.pool()
        return [((), pool[key])] if pool else []

    return Instrument("gauge", name, unit, _DATABASE, meaning, outbox_values=values)


def _sampled(name: str, unit: str, labels: tuple[str, ...], meaning: str) -> Instrument:
    def values(outbox: OutboxSources) -> Values:
        return _in_sample(outbox, name, labels).items()

    # What holds back vacuum does so in each database of its server, and its alert has thresholds for one of them.
    combine = max if unit in ("s", "") or name.startswith("relay.vacuum.") else operator.add
    return Instrument("gauge", name, unit, (*_DATABASE, *labels), meaning, combine=combine, outbox_values=values)


def _while_awake(name: str, unit: str, labels: tuple[str, ...], meaning: str) -> Instrument:
    """Returns a sampled gauge that has no value while its database sleeps.

    Its cause can end without a change of jobs, which wakes no database. The last sample would then keep an alert
    firing.
    """
    return replace(_sampled(name, unit, labels, meaning), awake_only=True)


def _in_sample(outbox: OutboxSources, name: str, labels: tuple[str, ...]) -> dict[tuple[str, ...], float]:
    sample = list(outbox.sample())
    if not sample:
        return {}
    # A sample omits values that are 0.
    by_labels: dict[tuple[str, ...], float] = dict.fromkeys(_all_labels(labels, outbox.counters), 0.0)
    for each in sample:
        # A replica of another version may have taken the sample, so unknown names are ignored.
        if each.name == name:
            by_labels[tuple(getattr(each, label) for label in labels)] = each.value
    return by_labels


def _age_unless_paused(outbox: OutboxSources) -> Values:
    """Returns the age of each backlog, with 0 for a paused destination.

    The alert ignores the backlog of a paused destination. For databases that share a label, it cannot tell which of
    them has paused it.
    """
    paused = _in_sample(outbox, "relay.destination.paused", _DESTINATION)
    ages_s = _in_sample(outbox, "relay.backlog.age", _DESTINATION)
    return [(labels, 0.0 if paused.get(labels) else age_s) for labels, age_s in ages_s.items()]


def _urgent_age(outbox: OutboxSources) -> Values:
    """Returns the age of each backlog, or the lower one that the sample has beside an import or bad jobs.

    It is an age and not a flag, so that an import hides no other backlog under the label `(others)`.
    """
    lower_s = {each.destination: each.value for each in outbox.sample() if each.name == "relay.backlog.urgent_age"}
    return [((name,), min(age_s, lower_s.get(name, age_s))) for (name,), age_s in _age_unless_paused(outbox)]


def _all_labels(labels: tuple[str, ...], tally: Counters) -> Iterable[tuple[str, ...]]:
    if labels == _REASON:
        return ((destination, reason) for destination in tally.by_destination for reason in LANE_BLOCK_REASONS)
    return ((destination,) for destination in tally.by_destination) if labels == _DESTINATION else ()


def _failed(outbox: OutboxSources) -> Values:
    return [
        ((destination, error_class), number)
        for destination, counts in outbox.counters.by_destination.items()
        for error_class, number in counts.failed.items()
    ]


def _discarded(outbox: OutboxSources) -> Values:
    return [
        ((destination, reason), number)
        for destination, counts in outbox.counters.by_destination.items()
        for reason, number in counts.discarded.items()
    ]


def _breaker(sources: MetricSources) -> Values:
    return [
        ((slots.destination, reason), float(slots.breaker_state == reason))
        for slots in sources.slots()
        for reason in ("half_open", "held", "open")
    ]


def _endpoint_jobs(outbox: OutboxSources) -> Values:
    counts = outbox.counters.endpoints
    ended = {"delivered": counts.delivered, "dead": counts.dead, "discarded": sum(list(counts.discarded.values()))}
    return [((outcome,), jobs) for outcome, jobs in ended.items()]


def _loops(sources: MetricSources | OutboxSources) -> Values:
    return [((name,), behind_s) for name, behind_s in sources.loop_lag_s()]


def _one_or_zero(value: bool | None) -> Values:  # noqa: FBT001 - the only argument
    return [] if value is None else [((), float(value))]


def _clock_offset(outbox: OutboxSources) -> Values:
    offset_s = outbox.clock_offset_s()
    return [] if offset_s is None else [((), offset_s)]


def _several(
    kind: Literal["counter", "gauge"],
    name: str,
    unit: str,
    labels: tuple[str, ...],
    meaning: str,
    of: Callable[[DatabaseListSources], Values],
) -> Instrument:
    return Instrument(
        kind, name, unit, labels, meaning, lambda s: () if s.database_list is None else of(s.database_list)
    )


def _seconds(name: str, meaning: str, of: Callable[[JobCounters], Buckets]) -> HistogramInstrument:
    def values(tally: Counters) -> HistogramValues:
        return [((destination,), of(counts)) for destination, counts in tally.by_destination.items()]

    return HistogramInstrument(name, "s", _DESTINATION, meaning, values)


def _statements(name: str, unit: str, meaning: str, of: Callable[[Counters], Buckets]) -> HistogramInstrument:
    return HistogramInstrument(name, unit, (), meaning, lambda tally: [((), of(tally))])


INSTRUMENTS = (
    _jobs("relay.jobs.claimed", "Jobs that this replica claimed.", lambda c: c.claimed),
    _jobs("relay.jobs.delivered", "Jobs delivered successfully.", lambda c: c.delivered),
    _jobs("relay.jobs.web_pages", "Delivered jobs whose 2xx response was a web page.", lambda c: c.web_pages),
    _jobs("relay.jobs.retried", "Failed attempts that will be retried.", lambda c: c.retried),
    _jobs("relay.jobs.dead", "Jobs that became dead letters.", lambda c: c.dead),
    _jobs("relay.jobs.reclaimed", "Jobs reclaimed from any replica after their lease expired.", lambda c: c.reclaimed),
    _jobs("relay.jobs.malformed", "Jobs with an invalid traceparent, which is ignored.", lambda c: c.malformed),
    _jobs("relay.jobs.fenced", "Outcomes not saved because the replica had lost the lease.", lambda c: c.fenced),
    Instrument(
        kind="counter",
        name="relay.jobs.discarded",
        unit="{job}",
        labels=(*_DATABASE, *_REASON),
        description="Jobs discarded by a delivery rule, by reason: expired, superseded or filtered.",
        outbox_values=_discarded,
    ),
    Instrument(
        kind="counter",
        name="relay.attempts.failed",
        unit="{attempt}",
        labels=("database", "destination", "error_class"),
        description="Failed attempts by error class, as in outbox.attempt.",
        outbox_values=_failed,
    ),
    Instrument(
        kind="counter",
        name="relay.leases.lost",
        unit="{lease}",
        labels=_DATABASE,
        description="Leases that were lost to another claim before they were renewed.",
        outbox_values=lambda s: [((), s.leases_lost())],
    ),
    Instrument(
        kind="counter",
        name="relay.lanes.healed",
        unit="{lane}",
        labels=_DATABASE,
        description="Stuck entities that were unblocked automatically. Any increase indicates a bug.",
        outbox_values=lambda s: [((), s.lanes_healed())],
    ),
    Instrument(
        kind="counter",
        name="relay.events.lost",
        unit="{event}",
        labels=(),
        description="Relay events (relay.* topics) that could not be written to the outbox.",
        values=lambda s: [((), s.events_lost())],
    ),
    Instrument(
        kind="counter",
        name="relay.log.dropped",
        unit="{line}",
        labels=(),
        description="Log lines dropped because the log consumer was too slow.",
        values=lambda _sources: [((), LOG_STREAM.dropped)],
    ),
    Instrument(
        kind="counter",
        name="relay.endpoint.jobs",
        unit="{job}",
        labels=("database", "outcome"),
        description="Finished jobs for customer endpoints, by outcome: delivered, dead or discarded.",
        outbox_values=_endpoint_jobs,
    ),
    Instrument(
        kind="counter",
        name="relay.endpoint.attempts.failed",
        unit="{attempt}",
        labels=("database", "error_class"),
        description="Failed attempts for customer endpoints, including probes, by error class.",
        outbox_values=lambda s: [
            ((error_class,), number) for error_class, number in s.counters.endpoints.failed.items()
        ],
    ),
    Instrument(
        kind="counter",
        name="relay.endpoint.web_pages",
        unit="{job}",
        labels=_DATABASE,
        description="Delivered jobs for customer endpoints whose 2xx response was a web page.",
        outbox_values=lambda s: [((), s.counters.endpoints.web_pages)],
    ),
    Instrument(
        kind="counter",
        name="relay.endpoint.unusable",
        unit="{endpoint}",
        labels=_DATABASE,
        description="Times an endpoint with due jobs was unusable, usually because its encryption key was missing.",
        outbox_values=lambda s: [((), s.endpoints_unusable())],
    ),
    Instrument(
        kind="gauge",
        name="relay.endpoint.cached",
        unit="{endpoint}",
        labels=_DATABASE,
        description="Endpoints that this replica has loaded.",
        outbox_values=lambda s: [((), s.endpoints_cached())],
    ),
    Instrument(
        kind="gauge",
        name="relay.endpoint.proxy.down",
        unit="",
        labels=(),
        description="1 if the endpoint proxy is failing this replica's health check.",
        values=lambda s: [((), float(s.proxy_down()))],
    ),
    _slots("relay.slots.used", "Requests in flight.", lambda s: s.used),
    _slots("relay.slots.limit", "Configured concurrency limit (max_in_flight).", lambda s: s.limit),
    _slots(
        "relay.slots.learned",
        "Adaptive concurrency limit for an overloaded receiver, or max_in_flight if none applies.",
        lambda s: s.learned.at_once if s.learned else s.limit,
    ),
    Instrument(
        kind="gauge",
        name="relay.rate.learned",
        unit="{request}",
        labels=_DESTINATION,
        description="Adaptive rate limit for an overloaded receiver in requests per second, or 0 if none applies.",
        values=lambda s: [((each.destination,), each.learned.per_s if each.learned else 0) for each in s.slots()],
    ),
    Instrument(
        kind="gauge",
        name="relay.breaker.state",
        unit="",
        labels=_REASON,
        description="1 if sending is restricted, by reason: open or half_open (circuit breaker), or held (Retry-After).",
        values=_breaker,
        combine=max,
    ),
    _connections("relay.connections.budget", "{connection}", "Limit on connections to receivers.", lambda c: c.budget),
    _connections("relay.connections.busy", "{connection}", "Receiver connections in use.", lambda c: c.busy),
    _connections("relay.connections.idle", "{connection}", "Idle keep-alive connections.", lambda c: c.idle),
    _connections(
        "relay.connections.waiting",
        "{destination}",
        "Configured destinations waiting for a connection.",
        lambda c: c.waiting,
    ),
    Instrument(
        "counter",
        "relay.handshakes",
        "{handshake}",
        ("outcome",),
        "Completed TLS handshakes with receivers and proxies: `full`, or `resumed` from a session.",
        _handshakes,
    ),
    _connections(
        "relay.handshakes.waiting",
        "{request}",
        "Requests queued for a TLS handshake.",
        lambda c: c.waiting_handshakes,
    ),
    _pool("relay.pool.connections", "{connection}", "Open connections in the database pool.", "pool_size"),
    _pool("relay.pool.limit", "{connection}", "Maximum database pool size (database.pool_size).", "pool_max"),
    _pool("relay.pool.idle", "{connection}", "Idle connections in the database pool.", "pool_available"),
    _pool("relay.pool.waiting", "{request}", "Operations waiting for a database connection.", "requests_waiting"),
    Instrument(
        kind="gauge",
        name="relay.loop.behind",
        unit="s",
        labels=("database", "loop"),
        description="Seconds since the background task last made progress, excluding scheduled waits.",
        outbox_values=_loops,
        values=lambda s: [(("", *labels), behind_s) for labels, behind_s in _loops(s)],
        combine=max,
    ),
    Instrument(
        kind="gauge",
        name="relay.config.outdated",
        unit="",
        labels=(),
        description="1 if the configuration on disk is invalid and the previous configuration is still active.",
        values=lambda s: [((), float(s.config_outdated()))],
    ),
    Instrument(
        kind="gauge",
        name="relay.listen.connected",
        unit="",
        labels=_DATABASE,
        description="1 if LISTEN is working, or 0 if the replica relies on polling. Absent if replica.notify is off.",
        outbox_values=lambda outbox: _one_or_zero(outbox.listening()),
        combine=min,
    ),
    Instrument(
        kind="gauge",
        name="relay.notify.wanted",
        unit="",
        labels=_DATABASE,
        description="1 if inserts send NOTIFY. 0 if the replica polls instead, because NOTIFY would slow down commits "
        "or LISTEN is unavailable. Absent if replica.notify is off.",
        outbox_values=lambda outbox: _one_or_zero(outbox.notify_enabled()),
        combine=min,
    ),
    Instrument(
        kind="counter",
        name="relay.listen.failures",
        unit="{connection}",
        labels=_DATABASE,
        description="Failed or lost LISTEN connections.",
        outbox_values=lambda s: [((), s.listen_failures())],
    ),
    Instrument(
        kind="gauge",
        name="relay.clock.offset",
        unit="s",
        labels=_DATABASE,
        description="Seconds by which this replica's clock is ahead of the database's.",
        outbox_values=_clock_offset,
        combine=lambda one, other: max(one, other, key=abs),
    ),
    Instrument(
        kind="gauge",
        name="relay.build.info",
        unit="",
        labels=("version",),
        description="Always 1. The version label contains the relay version.",
        values=lambda _: [((__version__,), 1.0)],
    ),
    _sampled("relay.backlog.due", "{job}", _DESTINATION, "Jobs ready to be sent (queue depth)."),
    replace(
        _sampled("relay.backlog.age", "s", _DESTINATION, "Age of the oldest due job, from its insertion or run_at."),
        others_values=_age_unless_paused,
    ),
    Instrument(
        "gauge",
        "relay.backlog.urgent_age",
        "s",
        (*_DATABASE, *_DESTINATION),
        "Age of the oldest due job, excluding paused destinations, waiting poison messages, and priority 3 "
        "jobs while the backlog is shrinking.",
        combine=max,
        outbox_values=_urgent_age,
    ),
    _sampled(
        "relay.backlog.lateness",
        "s",
        _DESTINATION,
        "How overdue the oldest unfinished job is, excluding paused destinations and jobs blocked by dead letters.",
    ),
    _sampled("relay.backlog.later", "{job}", _DESTINATION, "Jobs waiting for a retry or scheduled for later."),
    _sampled("relay.backlog.retrying", "{job}", _DESTINATION, "Jobs waiting for a retry."),
    _sampled("relay.backlog.scheduled", "{job}", _DESTINATION, "Jobs scheduled for a future run_at."),
    _sampled("relay.backlog.blocked", "{job}", _DESTINATION, "Jobs blocked by an earlier job for the same entity."),
    _sampled("relay.dead.letters", "{job}", _DESTINATION, "Jobs in the dead-letter queue."),
    _sampled("relay.lanes.blocked", "{lane}", _REASON, "Blocked entities with waiting jobs, by reason."),
    _sampled("relay.lanes.waiting", "{job}", _REASON, "Jobs waiting in blocked entities, by reason."),
    _sampled("relay.lanes.age", "s", _REASON, "Age of the oldest job that blocks its entity, by reason."),
    _sampled("relay.destination.paused", "", _DESTINATION, "1 while the destination is paused."),
    _sampled(
        "relay.destination.failing",
        "",
        _DESTINATION,
        "1 if the destination is failing and has waiting jobs. Poison messages normally do not count.",
    ),
    _while_awake(
        "relay.destination.disagreement",
        "",
        _DESTINATION,
        "1 if replicas use different URLs or secrets for the destination.",
    ),
    _sampled("relay.jobs.unrouted", "{job}", (), "Jobs that have no subscriber or have not been routed yet."),
    _sampled(
        "relay.topic.failing",
        "",
        (*_DESTINATION, "topic"),
        "1 for each topic reported as failing, up to five per destination.",
    ),
    _sampled("relay.jobs.orphaned", "{job}", _DESTINATION, "Unfinished jobs for unregistered or retired destinations."),
    _while_awake("relay.timers.lateness", "s", (), "How overdue the next timer is."),
    _sampled("relay.timers.set_aside", "{timer}", (), "Timers whose jobs the database rejected, counted up to 5,000."),
    _sampled("relay.endpoints", "{endpoint}", ("state",), "Endpoints that are active, failing, paused or disabled."),
    _sampled("relay.endpoint.backlog", "{job}", (), "Pending and blocked jobs for customer endpoints."),
    _sampled("relay.endpoint.dead_letters", "{job}", (), "Dead letters for customer endpoints."),
    _sampled("relay.tenants.failing", "{tenant}", (), "Tenants with a failing endpoint."),
    _sampled("relay.tenants.newly_failing", "{tenant}", (), "Tenants with an endpoint failing for under an hour."),
    _while_awake("relay.vacuum.held", "s", (), "Age of the oldest transaction blocking vacuum cleanup."),
    _while_awake("relay.vacuum.horizon", "{transaction}", (), "Age of the vacuum (xmin) horizon, in transactions."),
    _while_awake(
        "relay.vacuum.holder", "{row}", ("holder",), "Dead rows in the job table, labeled by what is blocking vacuum."
    ),
    _sampled("relay.count.age", "s", (), "Age of the last full job count when the gauges were sampled."),
    _sampled(
        "relay.count.capped", "", ("destination", "state"), "1 if the job count for this state is only a lower bound."
    ),
    _sampled("relay.table.dead_rows", "{row}", (), "Dead rows (dead tuples) in the job table."),
    Instrument(
        kind="gauge",
        name="relay.sample.age",
        unit="s",
        labels=_DATABASE,
        description="Seconds since the database gauges were last sampled.",
        outbox_values=lambda s: [((), s.sample_age_s())],
        combine=max,
    ),
    _several(
        "gauge",
        "relay.databases",
        "{database}",
        ("state",),
        "Databases known to this replica, by state.",
        lambda s: [((state,), number) for state, number in s.states().items()],
    ),
    # Every database has this one series, however many there are: the alert compares the replicas for each of them.
    _several(
        "gauge",
        "relay.database.looked.age",
        "s",
        _DATABASE,
        "Seconds since this replica last polled the database for jobs; infinite if it never has.",
        lambda s: [((name,), age_s) for name, age_s in s.poll_age_s().items()],
    ),
    _several(
        "gauge",
        "relay.database.list.faults",
        "{fault}",
        ("reason",),
        "Database list errors. Reason `list` is 1 if the list is unusable, and reason `row` counts invalid rows.",
        lambda s: [(("list",), float(s.unusable())), (("row",), s.invalid_rows())],
    ),
    _several(
        "counter",
        "relay.databases.abandoned",
        "{database}",
        (),
        "Databases removed from the list or configuration while their jobs were unfinished or could not be counted.",
        lambda s: [((), s.abandoned())],
    ),
    Instrument(
        kind="gauge",
        name="relay.database.asleep",
        unit="",
        labels=_DATABASE,
        description="1 if the database is asleep on this replica. Absent unless database.sleep_after_s is set.",
        sleep_value=lambda rest: float(rest.asleep),
    ),
    Instrument(
        kind="gauge",
        name="relay.database.seen.age",
        unit="s",
        labels=_DATABASE,
        description="Seconds since this replica last reached a database with sleep enabled; infinite if it never has.",
        sleep_value=lambda rest: rest.seen_age_s,
        combine=max,
    ),
)

HISTOGRAMS = (
    _seconds("relay.attempt.duration", "Duration of attempts.", lambda c: c.attempt_s),
    _seconds("relay.delivery.latency", "Time from a job's insertion or run_at to its delivery.", lambda c: c.latency_s),
    _statements(
        "relay.endpoint.latency", "s", "Delivery latency for customer endpoints.", lambda t: t.endpoints.latency_s
    ),
    _statements("relay.claim.duration", "s", "Time taken to claim a batch of jobs.", lambda t: t.claim_s),
    _statements("relay.claim.size", "{job}", "Jobs claimed per batch.", lambda t: t.claim_jobs),
    _statements("relay.settle.duration", "s", "Time taken to save a batch of outcomes.", lambda t: t.settle_s),
    _statements("relay.settle.size", "{job}", "Outcomes saved per batch.", lambda t: t.settle_jobs),
)
