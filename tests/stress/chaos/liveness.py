"""Liveness oracles: jobs arrive in time, commands take effect, and findings explain every delay.

A job's *wait* only counts time that no exemption or machine stall covers. A fault therefore does not relax the bound
for unaffected jobs, and a stalled machine does not make jobs late. This module performs no I/O, and all times are
monotonic seconds.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.stress.chaos.incidents import INCIDENTS, STEADY
from tests.stress.chaos.oracle import RunResult
from tests.stress.chaos.responder import ReceivedRequest

# If only one or two jobs fail at a working destination, `relay status` treats them as ordinary retries for a minute and
# reports no finding (docs/operate/status.md).
_A_RETRY_S, _SEVERAL = 60.0, 3
# Finding codes that can explain the delay of a job that no incident affects.
_OF_ANY = ("jobs_overdue", "destination_failing", "jobs_failing", "endpoints_overdue", "endpoints_failing")
# A healthy job behind failing jobs must be sent within `_BEHIND_BAD_S`, plus `_FOR_EACH_UNTRIED_S` per untried job
# ahead of it.
_BEHIND_BAD_S, _FOR_EACH_UNTRIED_S = 15.0, 0.2
# While there is a backlog, the relay must use at least this fraction of a rate-limited receiver's capacity.
_SHARE_OF_CAPACITY = 0.7


class ExpectedJob(NamedTuple):
    """A job that must arrive within `bound_s` of `since_s`, the time when it was committed or `command` requeued it.

    Requests that began before `after_s` do not count. If `bound_s` is infinite, a failed request also counts, however
    late. `is_spared` marks a healthy job at a destination with an incident, so that incident does not exempt the job.
    """

    database: str
    destination: str
    job: int
    since_s: float
    bound_s: float
    command: str = ""
    after_s: float = -math.inf
    is_spared: bool = False


@dataclass
class Exemption:
    """A period that does not count toward delay bounds. `database`, `destination` and `jobs` optionally narrow it.

    An exemption for an `incident` still requires a finding, and ends when the repairing `command` returns.
    """

    began_s: float
    ended_s: float = math.inf
    database: str | None = None
    destination: str | None = None
    jobs: frozenset[int] | None = None
    incident: str = ""
    command: str = ""

    def concerns(self, each: ExpectedJob) -> bool:
        """Whether the exemption applies to the job."""
        if self.database not in {None, each.database} or self.destination not in {None, each.destination}:
            return False
        if each.is_spared and self.incident == each.destination:
            return False
        return self.jobs is None or each.job in self.jobs


@dataclass
class Pause:
    """A pause that `relay pause` confirmed. Jobs with ids above `last_job` were inserted after the confirmation."""

    database: str
    destination: str
    last_job: int
    ended_s: float = math.inf


class StatusSnapshot(NamedTuple):
    """The result of one `relay status` call: its start and end, and the (code, subject) of each finding by database."""

    began_s: float
    ended_s: float
    findings: Mapping[str, set[tuple[str, str]]]


@dataclass
class Journal:
    """The record of the producers' jobs, operator commands and faults that the liveness oracles check against."""

    expected: list[ExpectedJob] = field(default_factory=list)
    excuses: list[Exemption] = field(default_factory=list)
    pauses: list[Pause] = field(default_factory=list)
    #: When each revision of the steady destination's URL was written to the files.
    reloads: dict[int, float] = field(default_factory=dict)
    #: (replica, start, end) of each period in which a replica's config file was invalid.
    refusals: list[tuple[str, float, float]] = field(default_factory=list)
    inspections: list[StatusSnapshot] = field(default_factory=list)
    #: (start, end) of each machine stall, in chronological order.
    stalls: list[tuple[float, float]] = field(default_factory=list)

    def running_s(self, since_s: float, until_s: float, excuses: Iterable[Exemption] = ()) -> float:
        """Returns the seconds between `since_s` and `until_s`, excluding machine stalls and the given exemptions."""
        left_s, reached_s = 0.0, since_s
        for began_s, ended_s in sorted([*self.stalls, *((each.began_s, each.ended_s) for each in excuses)]):
            if began_s >= until_s:
                break
            left_s += max(0.0, began_s - reached_s)
            reached_s = max(reached_s, ended_s)
        return left_s + max(0.0, until_s - reached_s)

    def unmet(self, arrivals: Sequence[ReceivedRequest]) -> list[ExpectedJob]:
        """Returns the expected jobs that have not arrived and have no open-ended exemption."""
        arrived_s = _arrival_times(arrivals)
        lasting = [each for each in self.excuses if each.ended_s == math.inf]
        waiting = (each for each in self.expected if arrived_s(each) == math.inf)
        return [each for each in waiting if not any(excuse.concerns(each) for excuse in lasting)]


def check(journal: Journal, arrivals: Sequence[ReceivedRequest], ended_s: float, result: RunResult) -> None:
    """Adds late jobs, commands that had no effect, and delays without a finding to `result`."""
    arrived_s = _arrival_times(arrivals)
    expected = [
        each._replace(bound_s=_bound_of_spared_s(each, arrived_s(each), journal, arrivals)) if each.is_spared else each
        for each in journal.expected
    ]
    for each in expected:
        _progress(each, min(arrived_s(each), ended_s), journal, result)
    for each in journal.unmet(arrivals):
        result.ineffective += 1
        result.faults.append(f"{_job(each)} never arrived{_after(each, journal)}")
    for inspection in journal.inspections:
        waiting = [each for each in expected if arrived_s(each) > inspection.ended_s]
        tried = {(each.database, each.destination) for each in arrivals if each.status != 204}
        _truth(inspection, waiting, tried, journal, result)
    for message in _of_pauses(journal, arrivals):
        result.ineffective += 1
        result.faults.append(message)


def check_reloads(
    journal: Journal,
    arrivals: Sequence[ReceivedRequest],
    bound_s: float,
    freezes: Sequence[tuple[str, float, float]],
    result: RunResult,
) -> None:
    """Counts a request as late if its URL had been replaced in the config file more than `bound_s` earlier."""
    for each in arrivals:
        if each.destination == STEADY and (written_s := journal.reloads.get(each.revision + 1)):
            unable = [Exemption(*times) for name, *times in (*freezes, *journal.refusals) if name == each.replica]
            if (old_s := journal.running_s(written_s, each.began_s, unable)) > bound_s:
                result.late += 1
                result.delays.append(f"{each.replica} used a URL {old_s:.1f} s after it was replaced in the file")


def _arrival_times(arrivals: Sequence[ReceivedRequest]) -> Callable[[ExpectedJob], float]:
    by_job: dict[tuple[str, int], list[ReceivedRequest]] = defaultdict(list)
    for each in arrivals:
        by_job[each.database, each.sequence].append(each)

    def arrived_s(job: ExpectedJob) -> float:
        requests = (each for each in by_job.get((job.database, job.job), ()) if each.began_s >= job.after_s)
        return min((e.began_s for e in requests if e.status == 204 or job.bound_s == math.inf), default=math.inf)

    return arrived_s


def _bound_of_spared_s(
    job: ExpectedJob, arrived_s: float, journal: Journal, arrivals: Sequence[ReceivedRequest]
) -> float:
    """Returns a healthy job's delay bound, extended by the time for its destination's jobs that may be sent first."""
    requests = [each for each in arrivals if each.destination == job.destination]
    if per_s := INCIDENTS[job.destination].per_s:
        # A throttled job loses its place in the queue, so jobs inserted later count too.
        taken = sum(each.status == 204 and job.since_s <= each.began_s < arrived_s for each in requests)
        return job.bound_s + taken / (_SHARE_OF_CAPACITY * per_s)
    earlier = (each for each in journal.expected if each.destination == job.destination and each.since_s <= job.since_s)
    tried = {(each.database, each.sequence) for each in requests if each.began_s < job.since_s}
    untried = {(each.database, each.job) for each in earlier if each != job} - tried
    return max(job.bound_s, _BEHIND_BAD_S) + _FOR_EACH_UNTRIED_S * len(untried)


def _progress(each: ExpectedJob, until_s: float, journal: Journal, result: RunResult) -> None:
    waited_s = journal.running_s(each.since_s, until_s, (e for e in journal.excuses if e.concerns(each)))
    result.awaited += 1
    result.percent_of_bound = max(result.percent_of_bound, round(100 * waited_s / each.bound_s))
    if waited_s > each.bound_s:
        result.late += 1
        after = _after(each, journal)
        result.delays.append(f"{_job(each)} waited {waited_s:.1f} s{after}, and its bound is {each.bound_s:.1f} s")


def _truth(
    inspection: StatusSnapshot,
    waiting: Sequence[ExpectedJob],
    tried: set[tuple[str, str]],
    journal: Journal,
    result: RunResult,
) -> None:
    """Checks that a finding explains each overdue job. `tried` lists the (database, destination) pairs that failed."""
    at_s = inspection.began_s
    overdue: dict[tuple[str, str], list[tuple[ExpectedJob, float]]] = defaultdict(list)
    for each in waiting:
        excuses = [excuse for excuse in journal.excuses if excuse.concerns(each) and not excuse.incident]
        waited_s = journal.running_s(each.since_s, at_s, excuses)
        if waited_s > each.bound_s and all(excuse.ended_s < at_s for excuse in excuses):
            overdue[each.database, each.destination].append((each, waited_s))
    for (database, destination), jobs in overdue.items():
        first, waited_s = jobs[0]
        standing = [e for e in journal.excuses if e.incident and e.concerns(first) and e.began_s < at_s < e.ended_s]
        codes = [code for each in standing for code in INCIDENTS[each.incident].codes] or _OF_ANY
        found = inspection.findings.get(database, set())
        if any(code in codes and subject in {destination, database, "routing", "endpoints"} for code, subject in found):
            result.explained += len(jobs)
        elif (database, destination) not in tried or "jobs_failing" not in codes or not _is_a_retry(jobs):
            result.unexplained += len(jobs)
            message = f"{_job(first)} and {len(jobs) - 1} more had waited {waited_s:.1f} s, with only the findings"
            # Without an incident, the jobs only count as late, because a slow machine can cause that.
            (result.faults if standing else result.delays).append(f"{message} {sorted(found)}")


def _is_a_retry(jobs: Sequence[tuple[ExpectedJob, float]]) -> bool:
    return len(jobs) < _SEVERAL and all(waited_s < _A_RETRY_S for _, waited_s in jobs)


def _of_pauses(journal: Journal, arrivals: Sequence[ReceivedRequest]) -> Iterator[str]:
    for pause in journal.pauses:
        for each in arrivals:
            is_paused = (each.database, each.destination) == (pause.database, pause.destination)
            if is_paused and each.sequence > pause.last_job and each.began_s < pause.ended_s:
                yield f"job {each.sequence} of {each.destination} was inserted and sent after `relay pause`"


def _job(each: ExpectedJob) -> str:
    what = f"{'healthy ' * each.is_spared}job {each.job} of {each.destination}"
    return what + (f" in {each.database}" if each.database else "")


def _after(each: ExpectedJob, journal: Journal) -> str:
    repairs = (e.command for e in journal.excuses if e.command and e.concerns(each) and e.ended_s > each.since_s)
    return f" after `relay {command}`" if (command := each.command or next(repairs, "")) else ""
