"""Defines all metrics of the relay: name, unit, labels, description and the function that reads the values.

docs/reference/metrics.md lists them.

To bound cardinality and protect secrets, label values are limited to databases, destinations, error classes, loops,
outcomes, reasons, states, failing topics and the version. They never contain an id, a key, a URL, a connection string,
an endpoint or a tenant.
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
    """The definition of a counter or a gauge. `unit` is a UCUM unit.

    `values` returns the process-wide (label values, value) pairs. `outbox_values` returns the pairs for one database,
    without the leading `database` label. If set, `aggregated_values` is used instead for databases that are aggregated
    under the label `(others)`. `combine` merges two values that end up with the same labels.

    `sleep_value` computes the value from a database's sleep state. If `awake_only` is true, the gauge is omitted for a
    sleeping database.
    """

    kind: Literal["counter", "gauge"]
    name: str
    unit: str
    labels: tuple[str, ...]
    description: str
    values: Callable[[MetricSources], Values] = lambda _sources: ()
    combine: Callable[[float, float], float] = operator.add
    outbox_values: Callable[[OutboxSources], Values] | None = None
    aggregated_values: Callable[[OutboxSources], Values] | None = None
    sleep_value: Callable[[SleepState], float] | None = None
    awake_only: bool = False


@dataclass(frozen=True, slots=True)
class HistogramInstrument:
    """The definition of a histogram. Histograms are summed over all databases, because each has many time series."""

    name: str
    unit: str
    labels: tuple[str, ...]
    description: str
    values: Callable[[Counters], HistogramValues]
    kind: Literal["histogram"] = "histogram"


_DATABASE = ("database",)
_DESTINATION = ("destination",)
_REASON = ("destination", "reason")
#: The reasons why a lane (one entity's ordered jobs for a destination) can be blocked, as `reason` label values.
LANE_BLOCK_REASONS = ("backoff", "dead", "paused", "scheduled")


def _job_counter(name: str, description: str, read: Callable[[JobCounters], int]) -> Instrument:
    def values(outbox: OutboxSources) -> Values:
        return [((destination,), read(counts)) for destination, counts in outbox.counters.by_destination.items()]

    return Instrument("counter", name, "{job}", (*_DATABASE, *_DESTINATION), description, outbox_values=values)


def _slot_gauge(name: str, description: str, read: Callable[[SlotStats], int]) -> Instrument:
    def values(sources: MetricSources) -> Values:
        return [((slots.destination,), read(slots)) for slots in sources.slots()]

    return Instrument("gauge", name, "{slot}", _DESTINATION, description, values)


def _connection_gauge(name: str, unit: str, description: str, read: Callable[[ConnectionStats], int]) -> Instrument:
    return Instrument("gauge", name, unit, (), description, lambda sources: [((), read(sources.connections()))])


def _handshakes(sources: MetricSources) -> Values:
    connections = sources.connections()
    return [(("full",), connections.full_handshakes), (("resumed",), connections.resumed_handshakes)]


def _pool_gauge(name: str, unit: str, description: str, key: str) -> Instrument:
    def values(outbox: OutboxSources) -> Values:
        pool = outbox.pool()
        return [((), pool[key])] if pool else []

    return Instrument("gauge", name, unit, _DATABASE, description, outbox_values=values)


def _sampled_gauge(name: str, unit: str, labels: tuple[str, ...], description: str) -> Instrument:
    def values(outbox: OutboxSources) -> Values:
        return _sampled_values(outbox, name, labels).items()

    # Ages and flags cannot be summed. Neither can vacuum gauges: whatever blocks vacuum affects every database on the
    # server, and the alert thresholds are per database.
    combine = max if unit in ("s", "") or name.startswith("relay.vacuum.") else operator.add
    return Instrument("gauge", name, unit, (*_DATABASE, *labels), description, combine=combine, outbox_values=values)


def _awake_gauge(name: str, unit: str, labels: tuple[str, ...], description: str) -> Instrument:
    """Returns a sampled gauge that is omitted while its database is asleep (idle and disconnected).

    Use it for conditions that can clear without any job changing. The database does not wake when such a condition
    clears, so the stale sample would keep an alert firing.
    """
    return replace(_sampled_gauge(name, unit, labels, description), awake_only=True)


def _sampled_values(outbox: OutboxSources, name: str, labels: tuple[str, ...]) -> dict[tuple[str, ...], float]:
    sample = list(outbox.sample())
    if not sample:
        return {}
    # The stored sample omits zeros, so start with 0 for every known label combination.
    by_labels: dict[tuple[str, ...], float] = dict.fromkeys(_all_labels(labels, outbox.counters), 0.0)
    for gauge in sample:
        # A replica of another version may have taken the sample, so unknown names are ignored.
        if gauge.name == name:
            by_labels[tuple(getattr(gauge, label) for label in labels)] = gauge.value
    return by_labels


def _age_unless_paused(outbox: OutboxSources) -> Values:
    """Returns each destination's backlog age, or 0 if the destination is paused.

    The backlog alert must ignore paused destinations. The alert rule cannot filter them out for databases that share
    the label `(others)`, because that label hides which database has paused the destination.
    """
    paused = _sampled_values(outbox, "relay.destination.paused", _DESTINATION)
    ages_s = _sampled_values(outbox, "relay.backlog.age", _DESTINATION)
    return [(labels, 0.0 if paused.get(labels) else age_s) for labels, age_s in ages_s.items()]


def _urgent_age(outbox: OutboxSources) -> Values:
    """Returns each destination's backlog age, excluding bulk imports (priority 3) and poison messages.

    The sample contains this age only if it may be lower than the overall backlog age, which is used otherwise. The
    metric is an age rather than a flag, so that one database's import cannot hide another database's backlog when both
    share the label `(others)`.
    """
    urgent_ages_s = {
        gauge.destination: gauge.value for gauge in outbox.sample() if gauge.name == "relay.backlog.urgent_age"
    }
    return [((name,), min(age_s, urgent_ages_s.get(name, age_s))) for (name,), age_s in _age_unless_paused(outbox)]


def _all_labels(labels: tuple[str, ...], counters: Counters) -> Iterable[tuple[str, ...]]:
    if labels == _REASON:
        return ((destination, reason) for destination in counters.by_destination for reason in LANE_BLOCK_REASONS)
    return ((destination,) for destination in counters.by_destination) if labels == _DESTINATION else ()


def _failed_attempts(outbox: OutboxSources) -> Values:
    return [
        ((destination, error_class), count)
        for destination, counts in outbox.counters.by_destination.items()
        for error_class, count in counts.failed.items()
    ]


def _discarded_jobs(outbox: OutboxSources) -> Values:
    return [
        ((destination, reason), count)
        for destination, counts in outbox.counters.by_destination.items()
        for reason, count in counts.discarded.items()
    ]


def _breaker_states(sources: MetricSources) -> Values:
    return [
        ((slots.destination, reason), float(slots.breaker_state == reason))
        for slots in sources.slots()
        for reason in ("half_open", "held", "open")
    ]


def _endpoint_jobs(outbox: OutboxSources) -> Values:
    counts = outbox.counters.endpoints
    finished = {"delivered": counts.delivered, "dead": counts.dead, "discarded": sum(list(counts.discarded.values()))}
    return [((outcome,), jobs) for outcome, jobs in finished.items()]


def _loop_lags(sources: MetricSources | OutboxSources) -> Values:
    return [((name,), lag_s) for name, lag_s in sources.loop_lag_s()]


def _one_or_zero(value: bool | None) -> Values:  # noqa: FBT001 - the only argument
    return [] if value is None else [((), float(value))]


def _clock_offset(outbox: OutboxSources) -> Values:
    offset_s = outbox.clock_offset_s()
    return [] if offset_s is None else [((), offset_s)]


def _multidb_instrument(
    kind: Literal["counter", "gauge"],
    name: str,
    unit: str,
    labels: tuple[str, ...],
    description: str,
    read: Callable[[DatabaseListSources], Values],
) -> Instrument:
    return Instrument(
        kind, name, unit, labels, description, lambda s: () if s.database_list is None else read(s.database_list)
    )


def _destination_histogram(name: str, description: str, read: Callable[[JobCounters], Buckets]) -> HistogramInstrument:
    def values(counters: Counters) -> HistogramValues:
        return [((destination,), read(counts)) for destination, counts in counters.by_destination.items()]

    return HistogramInstrument(name, "s", _DESTINATION, description, values)


def _unlabeled_histogram(
    name: str, unit: str, description: str, read: Callable[[Counters], Buckets]
) -> HistogramInstrument:
    return HistogramInstrument(name, unit, (), description, lambda counters: [((), read(counters))])


INSTRUMENTS = (
    _job_counter("relay.jobs.claimed", "Jobs that this replica claimed.", lambda c: c.claimed),
    _job_counter("relay.jobs.delivered", "Jobs delivered successfully.", lambda c: c.delivered),
    _job_counter("relay.jobs.web_pages", "Delivered jobs whose 2xx response was a web page.", lambda c: c.web_pages),
    _job_counter("relay.jobs.retried", "Failed attempts that will be retried.", lambda c: c.retried),
    _job_counter("relay.jobs.dead", "Jobs that became dead letters.", lambda c: c.dead),
    _job_counter(
        "relay.jobs.reclaimed", "Jobs reclaimed from any replica after their lease expired.", lambda c: c.reclaimed
    ),
    _job_counter("relay.jobs.malformed", "Jobs with an invalid traceparent, which is ignored.", lambda c: c.malformed),
    _job_counter("relay.jobs.fenced", "Outcomes not saved because the replica had lost the lease.", lambda c: c.fenced),
    Instrument(
        kind="counter",
        name="relay.jobs.discarded",
        unit="{job}",
        labels=(*_DATABASE, *_REASON),
        description="Jobs discarded by a delivery rule, by reason: expired, superseded or filtered.",
        outbox_values=_discarded_jobs,
    ),
    Instrument(
        kind="counter",
        name="relay.attempts.failed",
        unit="{attempt}",
        labels=("database", "destination", "error_class"),
        description="Failed attempts by error class, as in outbox.attempt.",
        outbox_values=_failed_attempts,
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
        outbox_values=lambda s: [((error_class,), count) for error_class, count in s.counters.endpoints.failed.items()],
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
    _slot_gauge("relay.slots.used", "Requests in flight.", lambda s: s.used),
    _slot_gauge("relay.slots.limit", "Configured concurrency limit (max_in_flight).", lambda s: s.limit),
    _slot_gauge(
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
        values=lambda s: [((slots.destination,), slots.learned.per_s if slots.learned else 0) for slots in s.slots()],
    ),
    Instrument(
        kind="gauge",
        name="relay.breaker.state",
        unit="",
        labels=_REASON,
        description="1 if sending is restricted, by reason: open or half_open (circuit breaker), "
        "or held (Retry-After).",
        values=_breaker_states,
        combine=max,
    ),
    _connection_gauge(
        "relay.connections.budget", "{connection}", "Limit on connections to receivers.", lambda c: c.budget
    ),
    _connection_gauge("relay.connections.busy", "{connection}", "Receiver connections in use.", lambda c: c.busy),
    _connection_gauge("relay.connections.idle", "{connection}", "Idle keep-alive connections.", lambda c: c.idle),
    _connection_gauge(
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
    _connection_gauge(
        "relay.handshakes.waiting",
        "{request}",
        "Requests queued for a TLS handshake.",
        lambda c: c.waiting_handshakes,
    ),
    _pool_gauge("relay.pool.connections", "{connection}", "Open connections in the database pool.", "pool_size"),
    _pool_gauge("relay.pool.limit", "{connection}", "Maximum database pool size (database.pool_size).", "pool_max"),
    _pool_gauge("relay.pool.idle", "{connection}", "Idle connections in the database pool.", "pool_available"),
    _pool_gauge("relay.pool.waiting", "{request}", "Operations waiting for a database connection.", "requests_waiting"),
    Instrument(
        kind="gauge",
        name="relay.loop.behind",
        unit="s",
        labels=("database", "loop"),
        description="Seconds since the background task last made progress, excluding scheduled waits.",
        outbox_values=_loop_lags,
        values=lambda s: [(("", *labels), lag_s) for labels, lag_s in _loop_lags(s)],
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
        name="relay.database.read_only",
        unit="",
        labels=_DATABASE,
        description="1 if the server or database is read-only by default, so producers cannot insert jobs.",
        outbox_values=lambda outbox: _one_or_zero(outbox.is_read_only()),
        combine=max,
    ),
    Instrument(
        kind="gauge",
        name="relay.build.info",
        unit="",
        labels=("version",),
        description="Always 1. The version label contains the relay version.",
        values=lambda _: [((__version__,), 1.0)],
    ),
    _sampled_gauge("relay.backlog.due", "{job}", _DESTINATION, "Jobs ready to be sent (queue depth)."),
    replace(
        _sampled_gauge(
            "relay.backlog.age", "s", _DESTINATION, "Age of the oldest due job, from its insertion or run_at."
        ),
        aggregated_values=_age_unless_paused,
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
    _sampled_gauge(
        "relay.backlog.lateness",
        "s",
        _DESTINATION,
        "How overdue the oldest unfinished job is, excluding paused destinations and jobs blocked by dead letters.",
    ),
    _sampled_gauge("relay.backlog.later", "{job}", _DESTINATION, "Jobs waiting for a retry or scheduled for later."),
    _sampled_gauge("relay.backlog.retrying", "{job}", _DESTINATION, "Jobs waiting for a retry."),
    _sampled_gauge("relay.backlog.scheduled", "{job}", _DESTINATION, "Jobs scheduled for a future run_at."),
    _sampled_gauge(
        "relay.backlog.blocked", "{job}", _DESTINATION, "Jobs blocked by an earlier job for the same entity."
    ),
    _sampled_gauge("relay.dead.letters", "{job}", _DESTINATION, "Jobs in the dead-letter queue."),
    _sampled_gauge("relay.lanes.blocked", "{lane}", _REASON, "Blocked entities with waiting jobs, by reason."),
    _sampled_gauge("relay.lanes.waiting", "{job}", _REASON, "Jobs waiting in blocked entities, by reason."),
    _sampled_gauge("relay.lanes.age", "s", _REASON, "Age of the oldest job that blocks its entity, by reason."),
    _sampled_gauge("relay.destination.paused", "", _DESTINATION, "1 while the destination is paused."),
    _sampled_gauge(
        "relay.destination.failing",
        "",
        _DESTINATION,
        "1 if the destination is failing and has waiting jobs. Poison messages normally do not count.",
    ),
    _awake_gauge(
        "relay.destination.disagreement",
        "",
        _DESTINATION,
        "1 if replicas use different URLs or secrets for the destination.",
    ),
    _sampled_gauge("relay.jobs.unrouted", "{job}", (), "Jobs that have no subscriber or have not been routed yet."),
    _sampled_gauge(
        "relay.topic.failing",
        "",
        (*_DESTINATION, "topic"),
        "1 for each topic reported as failing, up to five per destination.",
    ),
    _sampled_gauge(
        "relay.jobs.orphaned", "{job}", _DESTINATION, "Unfinished jobs for unregistered or retired destinations."
    ),
    _awake_gauge("relay.timers.lateness", "s", (), "How overdue the next timer is."),
    _sampled_gauge(
        "relay.timers.set_aside", "{timer}", (), "Timers whose jobs the database rejected, counted up to 5,000."
    ),
    _sampled_gauge("relay.captures.lag", "s", (), "Age of the oldest change that a query capture has not handled."),
    _sampled_gauge(
        "relay.endpoints", "{endpoint}", ("state",), "Endpoints that are active, failing, paused or disabled."
    ),
    _sampled_gauge("relay.endpoint.backlog", "{job}", (), "Pending and blocked jobs for customer endpoints."),
    _sampled_gauge("relay.endpoint.dead_letters", "{job}", (), "Dead letters for customer endpoints."),
    _sampled_gauge("relay.tenants.failing", "{tenant}", (), "Tenants with a failing endpoint."),
    _sampled_gauge(
        "relay.tenants.newly_failing", "{tenant}", (), "Tenants with an endpoint failing for under an hour."
    ),
    _awake_gauge("relay.vacuum.held", "s", (), "Age of the oldest transaction blocking vacuum cleanup."),
    _awake_gauge("relay.vacuum.horizon", "{transaction}", (), "Age of the vacuum (xmin) horizon, in transactions."),
    _awake_gauge(
        "relay.vacuum.holder", "{row}", ("holder",), "Dead rows in the job table, labeled by what is blocking vacuum."
    ),
    _sampled_gauge("relay.count.age", "s", (), "Age of the last full job count when the gauges were sampled."),
    _sampled_gauge(
        "relay.count.capped", "", ("destination", "state"), "1 if the job count for this state is only a lower bound."
    ),
    _sampled_gauge("relay.table.dead_rows", "{row}", (), "Dead rows (dead tuples) in the job table."),
    Instrument(
        kind="gauge",
        name="relay.sample.age",
        unit="s",
        labels=_DATABASE,
        description="Seconds since the database gauges were last sampled.",
        outbox_values=lambda s: [((), s.sample_age_s())],
        combine=max,
    ),
    _multidb_instrument(
        "gauge",
        "relay.databases",
        "{database}",
        ("state",),
        "Databases known to this replica, by state.",
        lambda s: [((state,), count) for state, count in s.states().items()],
    ),
    # This gauge is never aggregated under `(others)`, because its alert compares the replicas for each database.
    _multidb_instrument(
        "gauge",
        "relay.database.looked.age",
        "s",
        _DATABASE,
        "Seconds since this replica last polled the database for jobs; infinite if it never has.",
        lambda s: [((name,), age_s) for name, age_s in s.poll_age_s().items()],
    ),
    _multidb_instrument(
        "gauge",
        "relay.database.list.faults",
        "{fault}",
        ("reason",),
        "Database list errors. Reason `list` is 1 if the list is unusable, and reason `row` counts invalid rows.",
        lambda s: [(("list",), float(s.unusable())), (("row",), s.invalid_rows())],
    ),
    _multidb_instrument(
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
        sleep_value=lambda state: float(state.asleep),
    ),
    Instrument(
        kind="gauge",
        name="relay.database.seen.age",
        unit="s",
        labels=_DATABASE,
        description="Seconds since this replica last reached a database with sleep enabled; infinite if it never has.",
        sleep_value=lambda state: state.seen_age_s,
        combine=max,
    ),
)

HISTOGRAMS = (
    _destination_histogram("relay.attempt.duration", "Duration of attempts.", lambda c: c.attempt_s),
    _destination_histogram(
        "relay.delivery.latency", "Time from a job's insertion or run_at to its delivery.", lambda c: c.latency_s
    ),
    _unlabeled_histogram(
        "relay.endpoint.latency", "s", "Delivery latency for customer endpoints.", lambda c: c.endpoints.latency_s
    ),
    _unlabeled_histogram("relay.claim.duration", "s", "Time taken to claim a batch of jobs.", lambda c: c.claim_s),
    _unlabeled_histogram("relay.claim.size", "{job}", "Jobs claimed per batch.", lambda c: c.claim_jobs),
    _unlabeled_histogram("relay.settle.duration", "s", "Time taken to save a batch of outcomes.", lambda c: c.settle_s),
    _unlabeled_histogram("relay.settle.size", "{job}", "Outcomes saved per batch.", lambda c: c.settle_jobs),
)
