"""What must hold, computed from the receiver's record and from the table and its history."""

import math
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from psycopg import AsyncConnection

from relay.model.discard import RULE_REASONS
from tests.stress.chaos.responder import LATE_STATUS, ReceivedRequest
from tests.support import oracle
from tests.support.history import OVERTAKEN, rules

Row = tuple[Any, ...]

# In this time a process that was let go notices what it has missed.
_NOTICE_S = 0.5
_JOBS = b"""
SELECT id, destination, entity_key, status, holds_lane, idempotency_key, convert_to(payload::text, 'UTF8'),
       discard_reason
  FROM outbox.job
"""
# Nothing is old enough to be deleted.
_VANISHED = b"""
SELECT h.job_id, h.destination, h.entity_key
  FROM chaos.history h
 WHERE h.was IS NULL AND NOT EXISTS (SELECT FROM outbox.job j WHERE j.id = h.job_id)
"""
# What the relay gave up at its deadline is sent again, and the receiver, slow on a busy machine, may have accepted it.
_GIVEN_UP = b"SELECT job_id, attempt FROM outbox.attempt WHERE error_class = 'deadline'"
# Such a request may overlap with the lane's next job only if its own job has then died or was discarded.
_ABANDONED = b"""
SELECT a.job_id, a.attempt
  FROM outbox.attempt a
 WHERE a.error_class = 'deadline'
   AND EXISTS (SELECT FROM chaos.history h WHERE h.job_id = a.job_id AND h.status IN ('dead', 'discarded'))
"""
# tenant_oracle.py judges the jobs that were discarded for these reasons.
_OF_TENANTS = ("endpoint deleted", "no subscriber")
_UNFINISHED = ("pending", "blocked", "running", "unrouted")
# Counts only the events that events.sql checks.
_EVENTS = b"""
SELECT count(*) FROM outbox.job
 WHERE destination = 'events' AND topic NOT IN ('relay.job.delayed', 'relay.job.recovered')
"""


class FaultWindow(NamedTuple):
    """A time in which the replicas whose names are LIKE `replicas` could not write their outcomes.

    `sent` are the jobs that were in flight at a crash, as the receiver saw it.
    """

    replicas: str
    began: datetime
    ended: datetime
    sent: frozenset[int] = frozenset()


class Freeze(NamedTuple):
    """A time, longer than a lease, in which a replica stood still."""

    replica: str
    began_s: float
    ended_s: float


@dataclass
class RunResult:
    """The figures of a run. `faults` says in words what was broken, and `delays` what was only late."""

    seed: int
    jobs: int = 0
    delivered: int = 0
    dead: int = 0
    behind_dead: int = 0
    expired: int = 0
    superseded: int = 0
    filtered: int = 0
    wrongly_unsent: int = 0
    wrongly_sent: int = 0
    lost: int = 0
    attempts: int = 0
    duplicates: int = 0
    in_flight_at_kills: int = 0
    inversions: int = 0
    overlaps: int = 0
    lane_overlaps: int = 0
    samples: int = 0
    doubled: int = 0
    overtaken_claims: int = 0
    late_sends: int = 0
    loose_late: int = 0
    healed: int = 0
    altered: int = 0
    kills: int = 0
    crashes: int = 0
    forgotten_claims: int = 0
    events: int = 0
    events_missing: int = 0
    events_extra: int = 0
    endpoint_changes: int = 0
    endpoint_deliveries: int = 0
    endpoint_deleted: int = 0
    timers_fired: int = 0
    timers_taken_back: int = 0
    # Timers that had fired when the application tried to take them back.
    timers_too_late: int = 0
    leaked: int = 0
    stale: int = 0
    databases: int = 0
    left_behind: int = 0
    misnamed: int = 0
    misplaced: int = 0
    crossed: int = 0
    pages: int = 0
    most_in_flight: int = 0
    awaited: int = 0
    late: int = 0
    # The longest wait.
    percent_of_bound: int = 0
    ineffective: int = 0
    explained: int = 0
    unexplained: int = 0
    stalled_s: int = 0
    # Whether the database has left the list, so that jobs may be unfinished.
    left: bool = False
    # The jobs that may have arrived again, where that is known.
    repeatable: set[int] | None = None
    faults: list[str] = field(default_factory=list)
    delays: list[str] = field(default_factory=list)

    def as_json(self) -> dict[str, object]:
        """The figures."""
        return {key: value for key, value in asdict(self).items() if type(value) is int}

    def add(self, database: str, part: "RunResult") -> None:
        """Adds the verdict on one database."""
        self.databases += 1
        for name, value in vars(part).items():
            if type(value) is int and name != "seed":
                setattr(self, name, getattr(self, name) + value)
        self.faults += [f"{database}: {fault}" if database else fault for fault in part.faults]

    def untested(self, features: Collection[str]) -> list[str]:
        """Returns a sentence for each thing that should have happened in some database, and did not."""
        happened = {"no event was written: the run does not test them": self.events}
        if "endpoints" in features:
            happened["no endpoint got a job: the run does not test tenants"] = self.endpoint_deliveries
        if "timers" in features:
            happened["no timer fired: the run does not test them"] = self.timers_fired
        for each in RULE_REASONS if "rules" in features else ():
            happened[f"no job was {each}: the run does not test that rule"] = getattr(self, each)
        return [sentence for sentence, times in happened.items() if not times]


async def in_flight(connection: AsyncConnection, blows: Sequence[FaultWindow]) -> list[int]:
    """Returns the jobs that ran during a blow, each once for every blow."""
    columns = [[getattr(blow, name) for blow in blows] for name in ("replicas", "began", "ended")]
    found = await connection.execute((Path(__file__).parent / "in_flight.sql").read_bytes(), columns)
    sent = {(number, id_) for number, blow in enumerate(blows, 1) for id_ in blow.sent}
    return [id_ for _, id_ in sent.union(await found.fetchall())]


async def check(
    connection: AsyncConnection, arrivals: list[ReceivedRequest], verdict: RunResult, freezes: Sequence[Freeze] = ()
) -> None:
    """Fills the verdict."""
    # A run ends before autovacuum has looked: planned without, the search for overtaken claims takes minutes.
    await connection.execute("ANALYZE outbox.job, chaos.history")
    rows = await (await connection.execute(_JOBS)).fetchall()
    jobs = {row[0]: row for row in rows}
    _check_final_states(rows, arrivals, verdict, freezes)
    given_up = set(await (await connection.execute(_GIVEN_UP)).fetchall())
    _check_duplicates(arrivals, given_up, verdict)
    for id_, destination, entity_key in await (await connection.execute(_VANISHED)).fetchall():
        verdict.jobs += 1
        verdict.lost += 1
        verdict.faults.append(f"job {id_} of {destination}/{entity_key} was committed, and is gone")
    _same_bytes(jobs, arrivals, verdict)
    _check_order(arrivals, verdict, freezes, set(await (await connection.execute(_ABANDONED)).fetchall()))
    _check_lane_overlaps(arrivals, verdict, freezes)
    overtaken = await (await connection.execute(OVERTAKEN)).fetchall()
    verdict.overtaken_claims = len(overtaken)
    _conclude(verdict, overtaken)


async def check_events(connection: AsyncConnection, verdict: RunResult) -> None:
    """Compares the events of the relay with the changes that they report."""
    [[verdict.events]] = await (await connection.execute(_EVENTS)).fetchall()
    differences = await connection.execute((Path(__file__).parent / "events.sql").read_bytes())
    for topic, destination, job_ids, missing in await differences.fetchall():
        verdict.events_missing += missing
        verdict.events_extra += not missing
        what = "is missing" if missing else "reports no change"
        verdict.faults.append(f"the event {topic} about {destination} and the jobs {job_ids} {what}")


async def check_rules(connection: AsyncConnection, arrivals: list[ReceivedRequest], verdict: RunResult) -> None:
    """Checks the jobs that `judge` has counted as discarded by a rule, and those that were sent in spite of one."""
    unsent = [sentence for _, sentence in await rules.wrongly_unsent(connection, [rules.NAME], rules.MAX_AGE_S)]
    unsent += [
        f"job {id_} is a last state, and was skipped" for id_ in await rules.find_skipped_last_states(connection)
    ]
    sent = await rules.find_unsendable(connection) & {arrival.sequence for arrival in arrivals}
    verdict.wrongly_unsent, verdict.wrongly_sent = len(unsent), len(sent)
    verdict.faults += [*unsent, *(f"job {id_} was sent, though filtered or expired" for id_ in sorted(sent))]


def overlapping_work(requests: Sequence[oracle.Request]) -> list[tuple[oracle.Request, oracle.Request]]:
    """The overlaps with a request that the receiver went on to accept, unless the relay had repeated that one."""
    begun_s: dict[int, list[float]] = defaultdict(list)
    for each in requests:
        begun_s[each.job].append(each.began_s)
    return [
        (earlier, later)
        for earlier, later in oracle.overlaps(requests)
        if earlier.is_accepted and not any(earlier.began_s < at_s < later.began_s for at_s in begun_s[earlier.job])
    ]


def _check_final_states(
    rows: list[Row], arrivals: list[ReceivedRequest], verdict: RunResult, freezes: Sequence[Freeze]
) -> None:
    standing = {(row[1], row[2]) for row in rows if row[3] == "dead" and row[4]}
    verdict.jobs += len(rows)
    verdict.attempts += len(arrivals)
    for id_, destination, entity_key, status, *_, discard_reason in rows:
        if status == "done":
            verdict.delivered += 1
        elif status == "dead":
            verdict.dead += 1
        elif status == "discarded" and discard_reason in RULE_REASONS:
            setattr(verdict, discard_reason, getattr(verdict, discard_reason) + 1)
        elif status in {"pending", "blocked"} and (destination, entity_key) in standing:
            verdict.behind_dead += 1
        elif status in _UNFINISHED and verdict.left:
            verdict.left_behind += 1
        # An event may have been written just before the replicas stopped.
        elif destination != "events" and discard_reason not in _OF_TENANTS:
            verdict.lost += 1
            verdict.faults.append(f"job {id_} of {destination}/{entity_key} ended as {status}")
    # Who is frozen until after the answer finds it in time: its own clock stood still too.
    taken = {a.sequence for a in arrivals if a.status == LATE_STATUS and _is_frozen(freezes, a.replica, a.ended_s)}
    done = {row[0] for row in rows if row[3] == "done"}
    for id_ in oracle.lost(map(_request, arrivals), done - taken):
        verdict.lost += 1
        verdict.faults.append(f"job {id_} is done, and the receiver never accepted it")


def _check_duplicates(arrivals: list[ReceivedRequest], given_up: set[Row], verdict: RunResult) -> None:
    """Counts the duplicates that follow an answer in time. The retries of a repeat are no further duplicates."""
    by_job: dict[int, list[ReceivedRequest]] = defaultdict(list)
    for arrival in arrivals:
        by_job[arrival.sequence].append(arrival)
    for again in oracle.duplicates(map(_request, arrivals)):
        requests = by_job[again.job]
        before = requests[requests.index(again.source) - 1]
        was_answered = before.status == 204 and again.began_s > (before.ended_s or math.inf)
        if was_answered and (again.job, before.attempt) not in given_up:
            verdict.duplicates += 1
            if verdict.repeatable is not None and again.job not in verdict.repeatable:
                verdict.faults.append(f"job {again.job} arrived again, and was in flight at no kill")


def _same_bytes(jobs: dict[int, Row], arrivals: list[ReceivedRequest], verdict: RunResult) -> None:
    for arrival in arrivals:
        row = jobs.get(arrival.sequence)
        if row is None or (row[5], row[6]) != (arrival.key, arrival.body):
            verdict.altered += 1
            verdict.faults.append(f"job {arrival.sequence} was never committed, or not with this key and body")


def _check_order(
    arrivals: list[ReceivedRequest], verdict: RunResult, freezes: Sequence[Freeze], abandoned: Collection[Row] = ()
) -> None:
    requests = [_request(each) for each in arrivals if not each.redrive]
    # A process frozen between its last look at the lease and its send is late, and nobody can prevent it.
    late = {each for each in oracle.inversions(requests) if _was_just_thawed(freezes, each.source)}
    verdict.late_sends += len(late)
    prompt = [each for each in requests if each not in late]
    for each in oracle.inversions(prompt):
        if each.source.entity_key.startswith("loose") or each.source.destination == "events":
            verdict.loose_late += 1
        else:
            verdict.inversions += 1
            verdict.faults.append(f"job {each.job} of {each.lane} arrived after a later one")
    for earlier, later in overlapping_work(prompt):
        # A job can die or expire while the receiver is stalled, which then reads its requests with those of the next.
        if (earlier.job, earlier.source.attempt) not in abandoned:
            verdict.overlaps += 1
            verdict.faults.append(f"jobs {earlier.job} and {later.job} of {later.lane} overlapped")


def _check_lane_overlaps(arrivals: list[ReceivedRequest], verdict: RunResult, freezes: Sequence[Freeze]) -> None:
    """Counts requests that began while a live replica waited for the answer to another job of the lane.

    One that was killed has no request open any more, since the kernel closes its connections; one that is frozen is
    not live, nor is what it sends in the moment after.
    """
    awaited = [
        replace(_request(each), ended_s=math.inf if each.closed_s is None else each.closed_s)
        for each in arrivals
        if not _was_just_thawed(freezes, each)
    ]
    for earlier, later in oracle.overlaps(awaited):
        if not _is_frozen(freezes, earlier.source.replica, later.began_s):
            verdict.lane_overlaps += 1
            verdict.faults.append(
                f"job {later.job} of {later.lane} began at {later.source.replica} while {earlier.source.replica} had "
                f"attempt {earlier.source.attempt} of job {earlier.job} open"
            )


def _request(arrival: ReceivedRequest) -> oracle.Request:
    """It ends when the receiver has finished it, even if its sender has gone before."""
    return oracle.Request(
        arrival.sequence,
        None if arrival.entity_key is None else f"{arrival.destination}/{arrival.entity_key}",
        arrival.began_s,
        arrival.ended_s,
        is_accepted=arrival.status == 204,
        is_redrive=arrival.redrive,
        source=arrival,
    )


def _is_frozen(freezes: Sequence[Freeze], replica: str, at_s: float | None) -> bool:
    return at_s is not None and any(e.replica == replica and e.began_s <= at_s <= e.ended_s for e in freezes)


def _was_just_thawed(freezes: Sequence[Freeze], arrival: ReceivedRequest) -> bool:
    return any(e.replica == arrival.replica and 0 <= arrival.began_s - e.ended_s <= _NOTICE_S for e in freezes)


def _conclude(verdict: RunResult, overtaken: list[Row]) -> None:
    for job_id, destination, entity_key, lower_id, at in overtaken:
        lane = f"{destination}/{entity_key}"
        verdict.faults.append(f"the claim of {job_id} of {lane} at {at} could see {lower_id} unfinished")
    if verdict.doubled:
        verdict.faults.append(f"two jobs of a lane ran at once, {verdict.doubled} times in {verdict.samples} samples")
    if verdict.healed:
        verdict.faults.append(f"{verdict.healed} lanes had to be healed")
    if verdict.duplicates > verdict.in_flight_at_kills:
        in_flight = verdict.in_flight_at_kills
        verdict.faults.append(f"{verdict.duplicates} duplicates, but {in_flight} in flight at the kills")
