"""The table of destinations that `relay status` and the dashboard show. No I/O.

It answers an operator's questions. The engine's states do not: a due job may have failed, or wait behind its entity.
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
from relay.text.counts import pluralize
from relay.text.times import format_duration

Tone = Literal["bad", "warn", "good", ""]
#: What a destination does, in a word. The worst comes first, and so do its rows.
STATES: Mapping[str, Tone] = {
    "failing": "bad",
    "not served": "bad",
    "unknown": "bad",
    "misconfigured": "bad",
    "paused": "warn",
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
_BY_CODE: Mapping[FindingCode, str] = {
    **dict.fromkeys(OUTAGE_CODES, "not served"),
    "destination_unserved": "not served",
    "destination_failing": "failing",
    "destination_unregistered": "misconfigured",
    "replicas_disagree": "misconfigured",
    "answers_are_web_pages": "web pages",
    "jobs_failing": "degraded",
    "jobs_overdue": "late",
    "jobs_expired": "jobs expiring",
    "dead_letters": "dead letters",
}
_OF_ENDPOINTS: Mapping[FindingCode, str] = {
    **dict.fromkeys(OUTAGE_CODES, "not served"),
    "proxy_down": "failing",
    "endpoints_failing": "failing",
    "endpoint_topics_missing": "misconfigured",
    "endpoints_unusable": "degraded",
    "endpoints_overdue": "late",
}
# In these states a backlog has no end, whatever its trend was.
_STOPPED = {"failing": "stalled while failing", "paused": "stalled while paused", "not served": "stalled: no replica"}
# Somebody who is about to remove a destination must see that it is not finished.
_ONLY_SCHEDULED = DrainEta(-1.0, "no backlog, only scheduled jobs")


class CappedNumber(NamedTuple):
    """A count or a rate, which may be a lower bound."""

    value: float
    more: bool = False

    def __str__(self) -> str:
        return f"{self.value:,.0f}{'+' * self.more}"


@dataclass(frozen=True, slots=True)
class DestinationRow:
    """One destination, or all endpoints together. `note` explains the `state`.

    `waiting` are the unfinished jobs except those that are scheduled for later. The oldest of them is `late_s` late.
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
        """How bad the state is."""
        return STATES[self.state]

    @property
    def delivered(self) -> str:
        """When the last delivery was."""
        if (last := self.last_delivery) is None:
            return "not known"
        if last.max_age_s is None:
            return f"none in {format_duration(last.min_age_s)}"
        if last.min_age_s == last.max_age_s:
            return f"{_age(last.min_age_s)} ago"
        unit_s = 60 if last.max_age_s - last.min_age_s <= 60 else 3_600
        return f"about {format_duration(unit_s * max(1, round((last.min_age_s + last.max_age_s) / 2 / unit_s)))} ago"

    @property
    def late(self) -> str | None:
        """How late the oldest waiting job is."""
        return None if self.late_s is None else f"{_age(self.late_s)} late"

    @property
    def rate(self) -> str:
        """The deliveries a second. One in a minute must not look like none."""
        per_s = self.per_s.value
        digits = 0 if per_s == 0 or per_s >= 100 else 1 if per_s >= 0.1 else 2
        return f"{per_s:,.{digits}f}{'+' * self.per_s.more}/s"


def _age(seconds: float) -> str:
    return format_duration(seconds if seconds < 60 else seconds // 60 * 60)


def build_rows(
    destinations: Sequence[DestinationStatus], endpoints: EndpointSummary | None, findings: Sequence[Finding]
) -> list[DestinationRow]:
    """Returns the table, the worst state first."""
    codes = defaultdict[str | None, set[FindingCode]](set)
    for each in findings:
        codes[each.destination].add(each.code)
    found = [_row(each, codes[each.name] | codes[None]) for each in destinations]
    return _worst_first([*found, *([_endpoints_row(endpoints, codes[None])] if endpoints else [])])


def _worst_first(found: Sequence[DestinationRow]) -> list[DestinationRow]:
    return sorted(found, key=lambda each: (_RANKS[each.state], each.name))


def _row(it: DestinationStatus, codes: Collection[FindingCode]) -> DestinationRow:
    state, outlook, condition = _state(it, codes), it.outlook, it.condition
    waiting = CappedNumber(it.waiting, it.is_waiting_capped)
    per_s = CappedNumber(it.done_per_s, "done_per_s" in it.capped)
    if not it.done_per_s and it.last_delivery and it.last_delivery.min_age_s != it.last_delivery.max_age_s:
        per_s = CappedNumber(it.last_delivery.per_s)  # its finished jobs are deleted, or hidden by those of others
    is_held = condition is not None and not condition.sifts and condition.affected >= condition.replicas
    wait_s = condition.wait_s if condition and is_held else 0.0
    ends = estimate_drain(outlook, per_s.value, has_dead=bool(it.standing_lanes), wait_s=wait_s)
    if why := _STOPPED.get(state if condition and (condition.replicas or condition.asleep) else "not served"):
        when = _next_try(it) if why == _STOPPED["failing"] else None
        ends = DrainEta(math.inf, f"{why}; {when}" if when else why)
    return DestinationRow(
        name=it.name,
        state=state,
        note=_note(it, state),
        last_delivery=it.last_delivery,
        per_s=per_s,
        waiting=waiting,
        late_s=_late_s(it),
        dead=CappedNumber(it.dead, "dead" in it.capped),
        drain_eta=ends if waiting.value or waiting.more else _ONLY_SCHEDULED if it.scheduled else None,
    )


def _next_try(it: DestinationStatus) -> str | None:
    condition = it.condition
    wait_s = condition.wait_s if condition and condition.affected >= condition.replicas else 0.0
    when = describe_next_try(it.outlook, has_due=bool(it.due or it.running), wait_s=wait_s)
    # Nobody is connected who could report a wait, and between two runs nobody comes back for a retry.
    return f"{when}, or at a later visit" if when and condition and condition.asleep else when


def _note(it: DestinationStatus, state: str) -> str:
    if it.delay_reason:
        return it.delay_reason
    if it.last_error and state in {"failing", "degraded"}:
        return f"last error: {it.last_error.detail}"
    return f"asleep: a due job {WAITS_FOR_VISIT}" if it.due and it.condition and it.condition.asleep else ""


def _late_s(it: DestinationStatus) -> float | None:
    if not it.waiting:
        return None
    if it.outlook is None:
        return it.oldest_due_age_s
    if it.outlook.late_s is None and not it.outlook.stuck:
        return it.oldest_due_age_s or 0.0  # the jobs are newer than the count
    return it.outlook.late_s


def _state(it: DestinationStatus, codes: Collection[FindingCode]) -> str:
    if it.paused_why:
        return "paused"
    if it.retired or not it.registered:
        return "retired" if it.retired else "unknown"
    states = [_BY_CODE[code] for code in codes if code in _BY_CODE]
    if it.delay_reason:
        states.append("throttled" if it.condition and (it.condition.replicas or it.condition.asleep) else "not served")
    return min(states, key=_RANKS.__getitem__, default="asleep" if it.condition and it.condition.asleep else "ok")


def _endpoints_row(it: EndpointSummary, codes: Collection[FindingCode]) -> DestinationRow:
    census, outlook = it.counts, it.outlook
    states = [_OF_ENDPOINTS[code] for code in codes if code in _OF_ENDPOINTS]
    states += ["degraded" if census.failing else "dead letters" if census.dead else "ok"]
    state = min(states, key=_RANKS.__getitem__)
    waiting = CappedNumber(outlook.waiting) if outlook else CappedNumber(census.waiting, census.waiting_more)
    per_s = it.last_delivery.per_s if it.last_delivery else 0.0
    ends = (
        DrainEta(math.inf, _STOPPED[state])
        if state in _STOPPED
        else estimate_drain(outlook, per_s, has_dead=bool(census.dead))
    )
    if ends.in_s < math.inf and census.healthy < census.total:
        ends = DrainEta(ends.in_s, f"{ends.text}, if their endpoints are healthy")
    return DestinationRow(
        name=ALL_ENDPOINTS,
        state=state,
        note=endpoint_counts.format_summary(census, with_jobs=False),
        last_delivery=it.last_delivery,
        per_s=CappedNumber(per_s),
        waiting=waiting,
        late_s=outlook.late_s if outlook else None,
        dead=CappedNumber(census.dead, census.dead_more),
        drain_eta=ends if waiting.value or waiting.more else _ONLY_SCHEDULED if census.waiting else None,
    )


def merge_tables(tables: Sequence[Sequence[DestinationRow]]) -> list[DestinationRow]:
    """Returns one table for those of several databases."""
    by_name = defaultdict[str, list[DestinationRow]](list)
    for each in (row for table in tables for row in table):
        by_name[each.name].append(each)
    return _worst_first([sum_rows(name, parts) for name, parts in by_name.items()])


def sum_rows(name: str, parts: Sequence[DestinationRow]) -> DestinationRow:
    """Returns one row for several: the worst state, the newest delivery, the sums, and the last end."""
    states = sorted((each.state for each in parts), key=_RANKS.__getitem__) or ["ok"]
    troubles = dict.fromkeys(state for state in states if STATES[state] in {"bad", "warn"})
    note = ", ".join(f"{state} in {states.count(state):,}" for state in troubles)
    known = [each.last_delivery for each in parts if each.last_delivery]
    return DestinationRow(
        name=name,
        state=states[0],
        note=note and f"{note} of {pluralize(len(parts), 'database')}",
        last_delivery=min(known, key=lambda last: (last.max_age_s is None, last.min_age_s), default=None),
        per_s=_sum([each.per_s for each in parts]),
        waiting=_sum([each.waiting for each in parts]),
        late_s=max((each.late_s for each in parts if each.late_s is not None), default=None),
        dead=_sum([each.dead for each in parts]),
        drain_eta=max((each.drain_eta for each in parts if each.drain_eta), default=None),
    )


def _sum(numbers: Sequence[CappedNumber]) -> CappedNumber:
    return CappedNumber(sum(each.value for each in numbers), any(each.more for each in numbers))


class JobBreakdown(NamedTuple):
    """The waiting jobs of a destination, each in one of the first four fields, and the jobs that do not wait yet.

    Without a full count, nothing tells which due jobs have failed or are behind another. Then `ready` is None.
    """

    ready: CappedNumber | None
    running: CappedNumber
    retrying: CappedNumber
    behind: CappedNumber
    scheduled: CappedNumber


def break_down_jobs(it: DestinationStatus) -> JobBreakdown:
    """Returns what the jobs of a destination wait for."""
    running = CappedNumber(it.running, "running" in it.capped)
    scheduled = CappedNumber(it.unfinished - it.waiting, "scheduled" in it.capped)
    if it.outlook is None and it.waiting:
        return JobBreakdown(
            None, running, CappedNumber(it.retrying, more=True), CappedNumber(it.blocked, more=True), scheduled
        )
    # The count is from another moment than the other numbers, and the parts must still add up.
    idle = it.waiting - it.running
    retrying = min(idle, it.outlook.retrying) if it.outlook else 0
    behind = min(idle - retrying, max(it.blocked, it.outlook.behind)) if it.outlook else 0
    return JobBreakdown(
        CappedNumber(idle - retrying - behind), running, CappedNumber(retrying), CappedNumber(behind), scheduled
    )


def attempts_text(traffic: Traffic | None) -> str:
    """Describes the attempts of a period. It gives their number, since a failing destination gets hardly any."""
    if traffic is None:
        return "no attempts"
    succeeded = round(traffic.attempts * traffic.success_ratio)
    text = f"{succeeded:,} of {pluralize(traffic.attempts, 'attempt')} succeeded ({100 * traffic.success_ratio:.1f}%)"
    if traffic.p50_s is None or traffic.p99_s is None:
        return text
    return f"{text}; p50 {1000 * traffic.p50_s:,.0f} ms, p99 {1000 * traffic.p99_s:,.0f} ms"
