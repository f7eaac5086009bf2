"""The chaos run's main oracle, which checks the receiver's request log against the job table and its history."""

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

# Time that a replica needs after SIGCONT to notice that its leases have expired.
_NOTICE_S = 0.5
_JOBS = b"""
SELECT outbox.position_of(job), destination, entity_key, status, holds_lane, idempotency_key,
       convert_to(payload::text, 'UTF8'), discard_reason
  FROM outbox.job
"""
# Finds committed jobs that no longer exist. No job in a run is old enough for retention to delete it.
_VANISHED = b"""
SELECT h.job_id, h.destination, h.entity_key
  FROM chaos.history h
 WHERE h.was IS NULL AND NOT EXISTS (SELECT FROM outbox.job j WHERE j.id = h.job_id)
"""
# Attempts that hit the deadline are retried, although a receiver on a busy machine may have accepted them.
_GIVEN_UP = b"SELECT chaos.position(job_id), attempt FROM outbox.attempt WHERE error_class = 'deadline'"
# A timed-out request may overlap with the lane's next job only if its own job later died or was discarded.
_ABANDONED = b"""
SELECT chaos.position(a.job_id), a.attempt
  FROM outbox.attempt a
 WHERE a.error_class = 'deadline'
   AND EXISTS (SELECT FROM chaos.history h WHERE h.job_id = a.job_id AND h.status IN ('dead', 'discarded'))
"""
# tenant_oracle.py checks the jobs that were discarded for these reasons.
_OF_TENANTS = ("endpoint deleted", "no subscriber")
_UNFINISHED = ("pending", "blocked", "running", "unrouted")
# Counts only the events that events.sql checks.
_EVENTS = b"""
SELECT count(*) FROM outbox.job
 WHERE destination = 'events' AND topic NOT IN ('relay.job.delayed', 'relay.job.recovered')
"""


class FaultWindow(NamedTuple):
    """A period in which the replicas matching the LIKE pattern `replicas` could not record outcomes.

    For a server crash, `sent` lists the jobs that the receiver saw in flight.
    """

    replicas: str
    began: datetime
    ended: datetime
    sent: frozenset[int] = frozenset()


class Freeze(NamedTuple):
    """A period, longer than a lease, in which a replica was stopped with SIGSTOP."""

    replica: str
    began_s: float
    ended_s: float


@dataclass
class RunResult:
    """The counters of a run. `faults` lists violated guarantees, and `delays` lists jobs that were only late."""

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
    # Timers that had already fired when the application tried to cancel them.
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
    # The longest wait of any job, as a percentage of that job's delay bound.
    percent_of_bound: int = 0
    ineffective: int = 0
    explained: int = 0
    unexplained: int = 0
    stalled_s: int = 0
    # Whether the database was removed from the list, in which case unfinished jobs are allowed.
    left: bool = False
    # The jobs that may be delivered twice, or None if they are unknown.
    repeatable: set[int] | None = None
    faults: list[str] = field(default_factory=list)
    delays: list[str] = field(default_factory=list)

    def as_json(self) -> dict[str, object]:
        """Returns the integer counters."""
        return {key: value for key, value in asdict(self).items() if type(value) is int}

    def add(self, database: str, part: RunResult) -> None:
        """Adds the counters and violations of one database to this result."""
        self.databases += 1
        for name, value in vars(part).items():
            if type(value) is int and name != "seed":
                setattr(self, name, getattr(self, name) + value)
        self.faults += [f"{database}: {fault}" if database else fault for fault in part.faults]

    def untested(self, features: Collection[str]) -> list[str]:
        """Returns a message for each behavior that the run should have exercised but that occurred in no database."""
        happened = {"no event was written: the run does not test them": self.events}
        if "endpoints" in features:
            happened["no endpoint got a job: the run does not test tenants"] = self.endpoint_deliveries
        if "timers" in features:
            happened["no timer fired: the run does not test them"] = self.timers_fired
        for each in RULE_REASONS if "rules" in features else ():
            happened[f"no job was {each}: the run does not test that rule"] = getattr(self, each)
        return [message for message, times in happened.items() if not times]


async def in_flight(connection: AsyncConnection, blows: Sequence[FaultWindow]) -> list[int]:
    """Returns the ids of the jobs that were in flight during the fault windows, once per window."""
    columns = [[getattr(blow, name) for blow in blows] for name in ("replicas", "began", "ended")]
    found = await connection.execute((Path(__file__).parent / "in_flight.sql").read_bytes(), columns)
    sent = {(number, id_) for number, blow in enumerate(blows, 1) for id_ in blow.sent}
    return [id_ for _, id_ in sent.union(await found.fetchall())]


async def check(
    connection: AsyncConnection, arrivals: list[ReceivedRequest], result: RunResult, freezes: Sequence[Freeze] = ()
) -> None:
    """Checks one database for lost, duplicated, altered, reordered and overlapping jobs, and updates `result`."""
    # A run ends before autovacuum analyzes the tables. Without statistics, the `OVERTAKEN` query takes minutes.
    await connection.execute("ANALYZE outbox.job, chaos.history")
    rows = await (await connection.execute(_JOBS)).fetchall()
    jobs = {row[0]: row for row in rows}
    _check_final_states(rows, arrivals, result, freezes)
    given_up = set(await (await connection.execute(_GIVEN_UP)).fetchall())
    _check_duplicates(arrivals, given_up, result)
    for id_, destination, entity_key in await (await connection.execute(_VANISHED)).fetchall():
        result.jobs += 1
        result.lost += 1
        result.faults.append(f"job {id_} of {destination}/{entity_key} was committed, and is gone")
    _same_bytes(jobs, arrivals, result)
    _check_order(arrivals, result, freezes, set(await (await connection.execute(_ABANDONED)).fetchall()))
    _check_lane_overlaps(arrivals, result, freezes)
    overtaken = await (await connection.execute(OVERTAKEN)).fetchall()
    result.overtaken_claims = len(overtaken)
    _conclude(result, overtaken)


async def check_events(connection: AsyncConnection, result: RunResult) -> None:
    """Checks that the relay wrote exactly one event for each state change that it must report."""
    [[result.events]] = await (await connection.execute(_EVENTS)).fetchall()
    differences = await connection.execute((Path(__file__).parent / "events.sql").read_bytes())
    for topic, destination, job_ids, missing in await differences.fetchall():
        result.events_missing += missing
        result.events_extra += not missing
        what = "is missing" if missing else "reports no change"
        result.faults.append(f"the event {topic} about {destination} and the jobs {job_ids} {what}")


async def check_rules(connection: AsyncConnection, arrivals: list[ReceivedRequest], result: RunResult) -> None:
    """Checks for jobs that a discard rule wrongly discarded, and for jobs that were sent despite a rule."""
    unsent = [message for _, message in await rules.wrongly_unsent(connection, [rules.NAME], rules.MAX_AGE_S)]
    unsent += [
        f"job {id_} is a last state, and was skipped" for id_ in await rules.find_skipped_last_states(connection)
    ]
    sent = await rules.find_unsendable(connection) & {arrival.sequence for arrival in arrivals}
    result.wrongly_unsent, result.wrongly_sent = len(unsent), len(sent)
    result.faults += [*unsent, *(f"job {id_} was sent, though filtered or expired" for id_ in sorted(sent))]


def overlapping_work(requests: Sequence[oracle.Request]) -> list[tuple[oracle.Request, oracle.Request]]:
    """Returns overlapping pairs whose earlier request was accepted and was not retried before the later one began."""
    begun_s: dict[int, list[float]] = defaultdict(list)
    for each in requests:
        begun_s[each.job].append(each.began_s)
    return [
        (earlier, later)
        for earlier, later in oracle.overlaps(requests)
        if earlier.is_accepted and not any(earlier.began_s < at_s < later.began_s for at_s in begun_s[earlier.job])
    ]


def _check_final_states(
    rows: list[Row], arrivals: list[ReceivedRequest], result: RunResult, freezes: Sequence[Freeze]
) -> None:
    standing = {(row[1], row[2]) for row in rows if row[3] == "dead" and row[4]}
    result.jobs += len(rows)
    result.attempts += len(arrivals)
    for id_, destination, entity_key, status, *_, discard_reason in rows:
        if status == "done":
            result.delivered += 1
        elif status == "dead":
            result.dead += 1
        elif status == "discarded" and discard_reason in RULE_REASONS:
            setattr(result, discard_reason, getattr(result, discard_reason) + 1)
        elif status in {"pending", "blocked"} and (destination, entity_key) in standing:
            result.behind_dead += 1
        elif status in _UNFINISHED and result.left:
            result.left_behind += 1
        # An event may have been written just before the replicas stopped.
        elif destination != "events" and discard_reason not in _OF_TENANTS:
            result.lost += 1
            result.faults.append(f"job {id_} of {destination}/{entity_key} ended as {status}")
    # A replica that is frozen until a late response arrives treats it as on time, because its timeout could not fire.
    taken = {a.sequence for a in arrivals if a.status == LATE_STATUS and _is_frozen(freezes, a.replica, a.ended_s)}
    done = {row[0] for row in rows if row[3] == "done"}
    for id_ in oracle.lost(map(_request, arrivals), done - taken):
        result.lost += 1
        result.faults.append(f"job {id_} is done, and the receiver never accepted it")


def _check_duplicates(arrivals: list[ReceivedRequest], given_up: set[Row], result: RunResult) -> None:
    """Counts the requests that repeat a job after a timely success response. Retries of a duplicate are not counted."""
    by_job: dict[int, list[ReceivedRequest]] = defaultdict(list)
    for arrival in arrivals:
        by_job[arrival.sequence].append(arrival)
    for again in oracle.duplicates(map(_request, arrivals)):
        requests = by_job[again.job]
        before = requests[requests.index(again.source) - 1]
        was_acknowledged = before.status == 204 and again.began_s > (before.ended_s or math.inf)
        if was_acknowledged and (again.job, before.attempt) not in given_up:
            result.duplicates += 1
            if result.repeatable is not None and again.job not in result.repeatable:
                result.faults.append(f"job {again.job} arrived again, and was in flight at no kill")


def _same_bytes(jobs: dict[int, Row], arrivals: list[ReceivedRequest], result: RunResult) -> None:
    for arrival in arrivals:
        row = jobs.get(arrival.sequence)
        if row is None or (row[5], row[6]) != (arrival.key, arrival.body):
            result.altered += 1
            result.faults.append(f"job {arrival.sequence} was never committed, or not with this key and body")


def _check_order(
    arrivals: list[ReceivedRequest], result: RunResult, freezes: Sequence[Freeze], abandoned: Collection[Row] = ()
) -> None:
    requests = [_request(each) for each in arrivals if not each.redrive]
    # A replica that is frozen between its last lease check and the send delivers late. This cannot be prevented.
    late = {each for each in oracle.inversions(requests) if _was_just_thawed(freezes, each.source)}
    result.late_sends += len(late)
    prompt = [each for each in requests if each not in late]
    for each in oracle.inversions(prompt):
        if each.source.entity_key.startswith("loose") or each.source.destination == "events":
            result.loose_late += 1
        else:
            result.inversions += 1
            result.faults.append(f"job {each.job} of {each.lane} arrived after a later one")
    for earlier, later in overlapping_work(prompt):
        # A job can die or expire while the receiver is stalled. The receiver then reads that job's requests together
        # with the next job's.
        if (earlier.job, earlier.source.attempt) not in abandoned:
            result.overlaps += 1
            result.faults.append(f"jobs {earlier.job} and {later.job} of {later.lane} overlapped")


def _check_lane_overlaps(arrivals: list[ReceivedRequest], result: RunResult, freezes: Sequence[Freeze]) -> None:
    """Counts requests that began while a live replica was waiting for the response to another job in the same lane.

    A killed replica has no open requests, because the kernel closes its connections. A frozen replica does not count as
    live, and requests sent just after it resumes are ignored.
    """
    awaited = [
        replace(_request(each), ended_s=math.inf if each.closed_s is None else each.closed_s)
        for each in arrivals
        if not _was_just_thawed(freezes, each)
    ]
    for earlier, later in oracle.overlaps(awaited):
        if not _is_frozen(freezes, earlier.source.replica, later.began_s):
            result.lane_overlaps += 1
            result.faults.append(
                f"job {later.job} of {later.lane} began at {later.source.replica} while {earlier.source.replica} had "
                f"attempt {earlier.source.attempt} of job {earlier.job} open"
            )


def _request(arrival: ReceivedRequest) -> oracle.Request:
    """Converts a request for the shared oracle. It ends when the receiver finishes, even if the sender left earlier."""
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


def _conclude(result: RunResult, overtaken: list[Row]) -> None:
    for job_id, destination, entity_key, lower_id, at in overtaken:
        lane = f"{destination}/{entity_key}"
        result.faults.append(f"the claim of {job_id} of {lane} at {at} could see {lower_id} unfinished")
    if result.doubled:
        result.faults.append(f"two jobs of a lane ran at once, {result.doubled} times in {result.samples} samples")
    if result.healed:
        result.faults.append(f"{result.healed} lanes had to be healed")
    if result.duplicates > result.in_flight_at_kills:
        in_flight = result.in_flight_at_kills
        result.faults.append(f"{result.duplicates} duplicates, but {in_flight} in flight at the kills")
