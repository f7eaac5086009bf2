"""Builds the table of destinations that `relay status` and the dashboard show. No I/O.

The table regroups jobs in terms that are useful to an operator. The engine's statuses are too coarse for that: a due
job may be a retry, or may be queued behind another job of its entity.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from relay.endpoints import counts as endpoint_counts
from relay.endpoints.summary import EndpointSummary
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.finding import OUTAGE_CODES, Finding, FindingCode
from relay.model.traffic import LastDelivery, Traffic
from relay.operator.status.snapshot import DestinationStatus
from relay.rules.diagnosis.backlog import DrainEta, describe_next_try, estimate_drain
from relay.rules.diagnosis.destination_condition import WAITS_FOR_VISIT
from relay.text.counts import format_topics, pluralize
from relay.text.times import format_duration

Tone = Literal["bad", "warn", "good", ""]
#: The states that a destination can be shown in, each with its display tone. Ordered worst first, which is also the
#: sort order of the table's rows.
STATES: Mapping[str, Tone] = {
    "failing": "bad",
    "not served": "bad",
    "unknown": "bad",
    "misconfigured": "bad",
    "paused": "warn",
    "topic unlisted": "warn",
    "web pages": "warn",
    "degraded": "warn",
    "late": "warn",
    "throttled": "warn",
    "jobs expiring": "warn",
    "dead letters": "warn",
    "ok": "good",
    "asleep": "",
    "retired": "",
}
_RANKS = {state: rank for rank, state in enumerate(STATES)}
_STATE_BY_FINDING: Mapping[FindingCode, str] = {
    **dict.fromkeys(OUTAGE_CODES, "not served"),
    "destination_unserved": "not served",
    "destination_failing": "failing",
    "destination_unregistered": "misconfigured",
    "replicas_disagree": "misconfigured",
    "topic_unlisted": "misconfigured",
    "answers_are_web_pages": "web pages",
    "jobs_failing": "degraded",
    "jobs_overdue": "late",
    "jobs_expired": "jobs expiring",
    "dead_letters": "dead letters",
}
_ENDPOINTS_STATE_BY_FINDING: Mapping[FindingCode, str] = {
    **dict.fromkeys(OUTAGE_CODES, "not served"),
    "proxy_down": "failing",
    "endpoints_failing": "failing",
    "endpoint_topics_missing": "misconfigured",
    "endpoint_topic_unlisted": "misconfigured",
    "endpoints_unusable": "degraded",
    "endpoints_overdue": "late",
}
# In these states the backlog is not draining, so this text replaces the estimated drain time, regardless of the recent
# trend.
_STALLED_TEXTS = {
    "failing": "stuck until requests succeed",
    "paused": "stuck until resumed",
    "not served": "stuck: no replica is sending",
}
# Shown when only scheduled jobs remain, so that an operator does not remove the destination believing it is empty.
_ONLY_SCHEDULED = DrainEta(-1.0, "no backlog, only scheduled jobs")
# Parked jobs are stored like postponed jobs, so the usual estimate would promise a retry.
_UNLISTED = DrainEta(math.inf, "stuck until a replica lists the topic")


class CappedNumber(NamedTuple):
    """A count or a rate, which may be a lower bound."""

    value: float
    more: bool = False

    def __str__(self) -> str:
        return f"{self.value:,.0f}{'+' * self.more}"


@dataclass(frozen=True, slots=True)
class DestinationRow:
    """A table row for one destination, or for all endpoints combined. `note` explains `state`.

    `waiting` counts the unfinished jobs, excluding jobs that are scheduled for later. `late_s` is how overdue the
    oldest waiting job is.
    """

    name: str
    state: str
    note: str
    last_delivery: LastDelivery | None
    per_s: CappedNumber
    waiting: CappedNumber
    late_s: float | None
    dead: CappedNumber
    drain_eta: DrainEta | None

    @property
    def tone(self) -> Tone:
        """The severity of the row's state, which determines its color."""
        return STATES[self.state]

    @property
    def delivered(self) -> str:
        """The time since the last delivery, as display text."""
        if (last := self.last_delivery) is None:
            return "not known"
        if last.max_age_s is None:
            return f"none in {format_duration(last.min_age_s)}"
        if last.min_age_s == last.max_age_s:
            return f"{_format_age(last.min_age_s)} ago"
        unit_s = 60 if last.max_age_s - last.min_age_s <= 60 else 3_600
        return f"about {format_duration(unit_s * max(1, round((last.min_age_s + last.max_age_s) / 2 / unit_s)))} ago"

    @property
    def late(self) -> str | None:
        """How overdue the oldest waiting job is, as display text."""
        return None if self.late_s is None else f"{_format_age(self.late_s)} late"

    @property
    def rate(self) -> str:
        """Deliveries per second, as display text. Low rates get more decimals, so one per minute is not shown as 0."""
        per_s = self.per_s.value
        digits = 0 if per_s == 0 or per_s >= 100 else 1 if per_s >= 0.1 else 2
        return f"{per_s:,.{digits}f}{'+' * self.per_s.more}/s"


def _format_age(seconds: float) -> str:
    return format_duration(seconds if seconds < 60 else seconds // 60 * 60)


def build_rows(
    destinations: Sequence[DestinationStatus], endpoints: EndpointSummary | None, findings: Sequence[Finding]
) -> list[DestinationRow]:
    """Returns one row per destination and one for all endpoints, sorted with the worst state first."""
    codes = defaultdict[str | None, set[FindingCode]](set)
    for finding in findings:
        codes[finding.destination].add(finding.code)
    rows = [_destination_row(destination, codes[destination.name] | codes[None]) for destination in destinations]
    return _sort_worst_first([*rows, *([_endpoints_row(endpoints, codes[None])] if endpoints else [])])


def _sort_worst_first(rows: Sequence[DestinationRow]) -> list[DestinationRow]:
    return sorted(rows, key=lambda row: (_RANKS[row.state], row.name))


def _destination_row(status: DestinationStatus, codes: Collection[FindingCode]) -> DestinationRow:
    state, outlook, condition = _display_state(status, codes), status.outlook, status.condition
    waiting = CappedNumber(status.waiting, status.is_waiting_capped)
    per_s = CappedNumber(status.done_per_s, "done_per_s" in status.capped)
    if (
        not status.done_per_s
        and status.last_delivery
        and status.last_delivery.min_age_s != status.last_delivery.max_age_s
    ):
        # Take the rate from outbox.traffic. The destination is missing from the sample of recently finished jobs,
        # because its jobs were deleted or other destinations' jobs filled the sample.
        per_s = CappedNumber(status.last_delivery.per_s)
    is_held = condition is not None and not condition.sifts and condition.affected >= condition.replicas
    wait_s = condition.wait_s if condition and is_held else 0.0
    drain_eta = estimate_drain(outlook, per_s.value, has_dead=bool(status.standing_lanes), wait_s=wait_s)
    if stalled_text := _STALLED_TEXTS.get(
        state if condition and (condition.replicas or condition.asleep) else "not served"
    ):
        when = _next_try_text(status) if stalled_text == _STALLED_TEXTS["failing"] else None
        drain_eta = DrainEta(math.inf, f"{stalled_text}; {when}" if when else stalled_text)
    elif status.unlisted_topics:
        drain_eta = _UNLISTED
    has_backlog = waiting.value or waiting.more or status.unlisted_topics
    return DestinationRow(
        name=status.name,
        state=state,
        note=_state_note(status, state),
        last_delivery=status.last_delivery,
        per_s=per_s,
        waiting=waiting,
        late_s=_late_s(status),
        dead=CappedNumber(status.dead, "dead" in status.capped),
        drain_eta=drain_eta if has_backlog else _ONLY_SCHEDULED if status.scheduled else None,
    )


def _next_try_text(status: DestinationStatus) -> str | None:
    condition = status.condition
    wait_s = condition.wait_s if condition and condition.affected >= condition.replicas else 0.0
    when = describe_next_try(status.outlook, has_due=bool(status.due or status.running), wait_s=wait_s)
    # While the database sleeps, no replica is connected to report a wait or to send a retry on time. The retry may have
    # to wait for a replica's next periodic check of the database.
    return f"{when}, or when the sleeping database is next checked" if when and condition and condition.asleep else when


def _state_note(status: DestinationStatus, state: str) -> str:
    if status.delay_reason:
        return status.delay_reason
    if status.last_error and state in {"failing", "degraded"}:
        return f"last error: {status.last_error.detail}"
    if status.unlisted_topics:
        return describe_unlisted(status.unlisted_topics)
    if state == "web pages":
        return "the receiver returns web pages, so jobs may be marked done without being processed"
    return f"asleep: a due job {WAITS_FOR_VISIT}" if status.due and status.condition and status.condition.asleep else ""


def describe_unlisted(topics: Sequence[str]) -> str:
    """Explains why the jobs with these topics are parked."""
    return f"jobs are waiting for a replica that lists {format_topics(topics)}"


def _late_s(status: DestinationStatus) -> float | None:
    if not status.waiting:
        return None
    if status.outlook is None:
        return status.oldest_due_age_s
    if status.outlook.late_s is None and not status.outlook.stuck:
        return status.oldest_due_age_s or 0.0  # these jobs arrived after the backlog was last counted
    return status.outlook.late_s


def _display_state(status: DestinationStatus, codes: Collection[FindingCode]) -> str:
    if status.paused_why:
        return "paused"
    if status.retired or not status.registered:
        return "retired" if status.retired else "unknown"
    states = [_STATE_BY_FINDING[code] for code in codes if code in _STATE_BY_FINDING]
    states += ["topic unlisted"] if status.unlisted_topics else []
    if status.delay_reason:
        states.append(
            "throttled" if status.condition and (status.condition.replicas or status.condition.asleep) else "not served"
        )
    return min(
        states, key=_RANKS.__getitem__, default="asleep" if status.condition and status.condition.asleep else "ok"
    )


def _endpoints_row(summary: EndpointSummary, codes: Collection[FindingCode]) -> DestinationRow:
    counts, outlook = summary.counts, summary.outlook
    states = [_ENDPOINTS_STATE_BY_FINDING[code] for code in codes if code in _ENDPOINTS_STATE_BY_FINDING]
    states += ["degraded" if counts.failing else "dead letters" if counts.dead else "ok"]
    states += ["topic unlisted"] if summary.unlisted_topics else []
    state = min(states, key=_RANKS.__getitem__)
    waiting = CappedNumber(outlook.waiting) if outlook else CappedNumber(counts.waiting, counts.waiting_more)
    per_s = summary.last_delivery.per_s if summary.last_delivery else 0.0
    drain_eta = (
        DrainEta(math.inf, _STALLED_TEXTS[state])
        if state in _STALLED_TEXTS
        else _UNLISTED
        if summary.unlisted_topics
        else estimate_drain(outlook, per_s, has_dead=bool(counts.dead))
    )
    if drain_eta.in_s < math.inf and counts.healthy < counts.total:
        drain_eta = DrainEta(drain_eta.in_s, f"{drain_eta.text}; longer for failing or stopped endpoints")
    has_backlog = waiting.value or waiting.more or summary.unlisted_topics
    return DestinationRow(
        name=ALL_ENDPOINTS,
        state=state,
        note=endpoint_counts.format_summary(counts, with_jobs=False),
        last_delivery=summary.last_delivery,
        per_s=CappedNumber(per_s),
        waiting=waiting,
        late_s=outlook.late_s if outlook else None,
        dead=CappedNumber(counts.dead, counts.dead_more),
        drain_eta=drain_eta if has_backlog else _ONLY_SCHEDULED if counts.waiting else None,
    )


def merge_tables(tables: Sequence[Sequence[DestinationRow]]) -> list[DestinationRow]:
    """Merges the tables of several databases into one table, with one row per destination name."""
    by_name = defaultdict[str, list[DestinationRow]](list)
    for row in (row for table in tables for row in table):
        by_name[row.name].append(row)
    return _sort_worst_first([sum_rows(name, parts) for name, parts in by_name.items()])


def sum_rows(name: str, rows: Sequence[DestinationRow]) -> DestinationRow:
    """Combines rows into one: counts are summed, with the worst state, newest delivery and latest drain estimate."""
    states = sorted((row.state for row in rows), key=_RANKS.__getitem__) or ["ok"]
    problems = dict.fromkeys(state for state in states if STATES[state] in {"bad", "warn"})
    note = ", ".join(f"{state} in {states.count(state):,}" for state in problems)
    deliveries = [row.last_delivery for row in rows if row.last_delivery]
    return DestinationRow(
        name=name,
        state=states[0],
        note=note and f"{note} of {pluralize(len(rows), 'database')}",
        last_delivery=min(deliveries, key=lambda last: (last.max_age_s is None, last.min_age_s), default=None),
        per_s=_sum([row.per_s for row in rows]),
        waiting=_sum([row.waiting for row in rows]),
        late_s=max((row.late_s for row in rows if row.late_s is not None), default=None),
        dead=_sum([row.dead for row in rows]),
        drain_eta=max((row.drain_eta for row in rows if row.drain_eta), default=None),
    )


def _sum(numbers: Sequence[CappedNumber]) -> CappedNumber:
    return CappedNumber(sum(number.value for number in numbers), any(number.more for number in numbers))


class JobBreakdown(NamedTuple):
    """A destination's unfinished jobs by what they are waiting for. The first four fields add up to `waiting`.

    Only a full count of the backlog shows which due jobs are retries or are queued behind another job. If no full count
    is available, `ready` is None, and `retrying` and `behind` are lower bounds.
    """

    ready: CappedNumber | None
    running: CappedNumber
    retrying: CappedNumber
    behind: CappedNumber
    scheduled: CappedNumber


def break_down_jobs(status: DestinationStatus) -> JobBreakdown:
    """Splits a destination's unfinished jobs by what they are waiting for."""
    running = CappedNumber(status.running, "running" in status.capped)
    scheduled = CappedNumber(status.unfinished - status.waiting, "scheduled" in status.capped)
    if status.outlook is None and status.waiting:
        return JobBreakdown(
            None, running, CappedNumber(status.retrying, more=True), CappedNumber(status.blocked, more=True), scheduled
        )
    # `outlook` comes from a count taken at a different time, so clamp its numbers to make the parts add up.
    not_running = status.waiting - status.running
    retrying = min(not_running, status.outlook.retrying) if status.outlook else 0
    if status.unlisted_topics:
        retrying = min(retrying, status.retrying)  # `outlook` includes the parked jobs, which have not failed
    behind = min(not_running - retrying, max(status.blocked, status.outlook.behind)) if status.outlook else 0
    return JobBreakdown(
        CappedNumber(not_running - retrying - behind), running, CappedNumber(retrying), CappedNumber(behind), scheduled
    )


def attempts_text(traffic: Traffic | None) -> str:
    """Formats the success rate and latency of a period's attempts.

    The number of attempts is included, because a failing destination receives very few.
    """
    if traffic is None:
        return "no attempts"
    succeeded = round(traffic.attempts * traffic.success_ratio)
    text = f"{succeeded:,} of {pluralize(traffic.attempts, 'attempt')} succeeded ({100 * traffic.success_ratio:.1f}%)"
    if traffic.p50_s is None or traffic.p99_s is None:
        return text
    return f"{text}; p50 {1000 * traffic.p50_s:,.0f} ms, p99 {1000 * traffic.p99_s:,.0f} ms"
