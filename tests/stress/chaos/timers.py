"""A producer that schedules timers and cancels them around the time they fire, and the oracle for their jobs.

`oracle.check` separately checks that exactly the jobs in the table arrive, in id order.
"""

import json
import uuid
from collections import defaultdict
from collections.abc import Collection, Sequence
from datetime import datetime
from typing import NamedTuple

from psycopg import AsyncConnection

from tests.stress.chaos.database_tags import database_tag
from tests.stress.chaos.oracle import RunResult
from tests.stress.chaos.producers import LOCK, Producer

ENTITIES = [f"timed-{n}" for n in range(6)]
#: Each row commits with the call that it records. The entity lock keeps each entity's rows in call order by id.
SETUP_SQL = b"""
CREATE TABLE chaos.timer_call (id bigserial, entity text, token text, run_at timestamptz, took_back boolean)
"""

_SCHEDULE = b"""
INSERT INTO chaos.timer_call (entity, token, run_at)
SELECT %(entity)s, %(token)s,
       outbox.schedule('event', %(entity)s, clock_timestamp() + %(in_s)s * interval '1 s', %(payload)s::json,
                       entity_key => %(entity)s, keep_time => %(keep_time)s)
"""
_UNSCHEDULE = b"""
INSERT INTO chaos.timer_call (entity, token, took_back)
SELECT %(entity)s, %(token)s, outbox.unschedule('event', %(entity)s)
"""
_FOLLOW = b"INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('event', %(entity)s, %(payload)s::json)"
_CALLS = b"SELECT entity, token, run_at, took_back FROM chaos.timer_call ORDER BY id"
_JOBS = b"""
SELECT outbox.position_of(job), destination, payload ->> 'token', created_at
  FROM outbox.job
 WHERE entity_key LIKE 'timed-%' AND topic = 'event'
"""
_WAITING = b"SELECT payload ->> 'token' FROM outbox.timer"


class Call(NamedTuple):
    """A committed call: `schedule`, which returned `run_at`, or `unschedule`, which returned `took_back`.

    Each `unschedule` call also inserts a job.
    """

    entity: str
    token: str
    run_at: datetime | None = None
    took_back: bool | None = None


class Job(NamedTuple):
    """A job created by the call that has this `token`."""

    id: int
    destination: str
    token: str
    created_at: datetime


class TimerProducer(Producer):
    """Either schedules or reschedules an entity's timer, or cancels the timer and inserts a job."""

    async def _insert(self, connection: AsyncConnection) -> None:
        rng, token = self._rng, uuid.uuid4().hex
        values = {
            "entity": rng.choice(ENTITIES),
            "token": token,
            "payload": json.dumps({"token": token, "of": database_tag(self._database)}),
            "in_s": rng.uniform(0.0, rng.choice((0.1, 0.5, 2.0))),
            "keep_time": rng.random() < 0.3,
        }
        await connection.execute(LOCK, (values["entity"],))
        for statement in (_SCHEDULE,) if rng.random() < 0.55 else (_UNSCHEDULE, _FOLLOW):
            await connection.execute(statement, values)


async def read(connection: AsyncConnection) -> tuple[list[Call], list[Job], list[str]]:
    """Returns the calls, the jobs and the tokens of the waiting timers, for `check`."""
    calls, jobs, waiting = [await (await connection.execute(each)).fetchall() for each in (_CALLS, _JOBS, _WAITING)]
    return [Call(*row) for row in calls], [Job(*row) for row in jobs], [token for (token,) in waiting]


def check(calls: Sequence[Call], jobs: Sequence[Job], waiting: Collection[str], result: RunResult) -> None:
    """Checks the jobs against the results of the calls. `waiting` contains the tokens of timers that have not fired."""
    of_token: dict[str, list[Job]] = defaultdict(list)
    for job in jobs:
        of_token[job.token].append(job)
    for token in of_token.keys() - {call.token for call in calls}:
        result.faults.append(f"timer {token} has fired, and was never committed")
    following: dict[str, Call] = {}
    for call in reversed(calls):
        then, following[call.entity] = following.get(call.entity), call
        if call.run_at is None:
            continue
        fired = of_token[call.token]
        result.timers_fired += bool(fired)
        result.timers_taken_back += then is not None and then.took_back is True
        result.timers_too_late += then is not None and then.took_back is False
        later = of_token[then.token] if then else []
        if fault := _fault(call.run_at, fired, then, later, waits=call.token in waiting):
            result.faults.append(f"timer {call.token} of {call.entity} {fault}")


def _fault(run_at: datetime, fired: list[Job], then: Call | None, later: list[Job], *, waits: bool) -> str | None:
    """Returns a description of what went wrong with a timer, or None.

    `then` is the entity's next call, and `later` contains that call's jobs. A timer may fire before it is replaced.
    """
    is_replaced, is_taken_back = (then.run_at is not None, bool(then.took_back)) if then else (False, False)
    faults = {
        "has fired twice": len({job.destination for job in fired}) < len(fired),
        "has fired, and still waits": waits and bool(fired),
        "has fired early": any(job.created_at < run_at for job in fired),
        "was taken back, and has fired or still waits": is_taken_back and bool(fired or waits),
        "is lost": not (fired or is_replaced or is_taken_back or (waits and then is None)),
        "has fired after the entity's next job": any(job.id > other.id for job in fired for other in later),
    }
    return next((message for message, is_true in faults.items() if is_true), None)
