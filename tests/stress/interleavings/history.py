"""Generates one history: a random interleaving of operations (moves), followed by claims until the queue is drained.

Each move starts only when all other statements are blocked or finished.
"""

import random
from collections.abc import Awaitable, Callable
from functools import partial

from psycopg import AsyncConnection

from relay.model.delivery import Settlement
from relay.model.destination import Destination, RetryPolicy
from tests.stress.interleavings import rules
from tests.stress.interleavings.actors import REPLICAS, Actor, Actors
from tests.stress.interleavings.operator import Operator
from tests.stress.interleavings.replica import RACE_ERRORS, HistoryLog, Replica
from tests.stress.interleavings.stop_points import STOP_POINTS, stop_points
from tests.support.engine.jobs import reclaim
from tests.support.engine.store import Store
from tests.support.moves import MOVE_OWN_SQL

_INSERT = b"INSERT INTO outbox.job (destination, topic, entity_key, payload, priority) VALUES (%s, 't', %s, '{}', %s)"
_RETRIES_DUE = "UPDATE outbox.job SET run_at = now() WHERE destination = %s AND status = 'pending' AND run_at > now()"
_EXPIRE = b"""
UPDATE outbox.job
   SET locked_until = now() - interval '1 s'
 WHERE id = ANY (ARRAY(SELECT id FROM outbox.job WHERE destination = %s AND status = 'running' FOR UPDATE SKIP LOCKED))
   AND (id = %s OR %s)
RETURNING id, claims
"""
_ATTEMPTS = b"SELECT attempts FROM outbox.job WHERE id = %s"


class History:
    """One random interleaving, determined by `seed` and `number`.

    Each history has its own destination, so all histories can share the job table.

    A `silent` history inserts no job at the end, because a new job would unblock a stranded lane. Half of the silent
    histories start with a `scenario`, in which a lower id commits late while an operator ends the job that blocks the
    lane; see `_begin_scenario`. Half of the histories without a scenario are `ruled`: their destination has
    `max_age_s`, `latest_only` and a filter.
    """

    def __init__(self, actors: Actors, seed: int, number: int) -> None:
        self.rng = random.Random(f"{seed}-{number}")
        self.silent = number % 2 == 0
        self.scenario = number % 4 == 0
        self.ruled = number % 8 in (1, 2, 3)
        self.name = f"h{number}"
        self.record = HistoryLog()
        self._actors = actors
        self._lanes = [f"e{n}" for n in range(self.rng.choice([1, 1, 1, 2, 3]))]
        self._sweep = self._store(actors.sweeper, REPLICAS)
        self._open: list[int] = [0 for _ in actors.producers]
        self._policy = Destination(
            self.name,
            "http://127.0.0.1/",
            on_dead=self.rng.choice(["block", "skip"]),
            retry=RetryPolicy(max_attempts=self.rng.choice([1, 3])),
        )
        if self.ruled:
            self._policy = rules.with_rules(self._policy)
        self._replicas = [
            Replica(n, self._store(claimer, n), self._store(settler, n), self._policy, self.record, self.rng)
            for n, (claimer, settler) in enumerate(zip(actors.claimers, actors.settlers, strict=True))
        ]
        for replica, settler in zip(self._replicas, actors.settlers, strict=True):
            replica.rules = rules.Rules(settler.database, self._policy, self.record.tally) if self.ruled else None

        self._operator = Operator(
            self.name,
            actors.operator.database,
            actors.control,
            self.record,
            self.rng,
        )

    def _store(self, actor: Actor, number: int) -> Store:
        return Store(actor.database, locked_by=f"{self.name}-{number}", lease_s=600.0)

    async def run(self) -> None:
        """Runs the random moves and drains the queue. The moves and any violations are stored in `record`."""
        if self.scenario:
            await self._begin_scenario()
            steps = self.rng.randint(0, 8)
        else:
            await self._begin_with_moved_jobs()
            steps = self.rng.randint(12, 30)
        for step in range(steps):
            await self._move(producing=not self.silent or (step < steps // 2 and not self.scenario))
        await self._end()

    async def _move(self, *, producing: bool) -> None:
        actors = self._actors
        moves: list[tuple[int, Callable[[], Awaitable[None]]]] = []
        # A settle that runs during a claim is the most important case, so it gets a higher weight.
        eager = 20 if any(actor.task for actor in actors.claimers) else 5
        for replica in self._replicas:
            if actors.claimers[replica.number].task is None:
                moves.append((5, partial(self._claim, replica)))
                moves.append((20 if self.record.has_new_retry else 1, partial(self._bring_along, replica)))
            if actors.settlers[replica.number].task is None and replica.held:
                moves.append((eager, partial(self._settle, replica)))
        if any(actor.closed is not None for actor in actors.all):
            moves.append((7, self._open_one))
        if any(replica.held or replica.unknown for replica in self._replicas):
            moves.append((3, self._expire))
        if actors.sweeper.task is None and self.record.expired:
            moves.append((5, self._reclaim))
        if actors.sweeper.task is None and self.ruled:
            moves.append((4, self._apply_rules))
        if actors.operator.task is None:
            moves.append((6, self._operate))
        if producing:
            moves.append((6, self._produce))
        [(_, move)] = self.rng.choices(moves, [weight for weight, _ in moves])
        await move()

    async def _begin(
        self, actor: Actor, work: Callable[[], Awaitable[None]], what: str, *statements: str, stops: float = 0.4
    ) -> None:
        stop = self.rng.choice(stop_points(*statements)) if self.rng.random() < stops else None
        self.record.moves.append(f"{what}{'' if stop is None else f', to pause at {STOP_POINTS[stop].name}'}")

        async def guarded() -> None:
            try:
                await work()
            except RACE_ERRORS as conflict:
                self.record.moves.append(f"{what}: {type(conflict).__name__}")
                self.record.tally["conflicts"] += 1

        await self._actors.start(actor, guarded(), stop)

    async def _claim(self, replica: Replica) -> None:
        free, width = self.rng.randint(1, 3), self.rng.randint(1, 6)

        async def work() -> None:
            await replica.claim(free, width)

        what = f"{replica.number} claims {free} of {width}"
        await self._begin(self._actors.claimers[replica.number], work, what, "claim", "claim_fast", stops=0.8)

    async def _bring_along(self, replica: Replica) -> None:
        most = self.rng.randint(1, 6)
        work, what = partial(replica.bring_along, most), f"{replica.number} brings {most} along"
        await self._begin(self._actors.claimers[replica.number], work, what, "expedite_retries", stops=0.8)

    async def _settle(self, replica: Replica) -> None:
        outcomes = replica.outcomes()
        what = f"{replica.number} settles {[(s.job.id, s.status, s.holds_lane, s.chain) for s in outcomes]}"
        settler = self._actors.settlers[replica.number]
        work = partial(replica.settle, outcomes)
        if self.ruled and self.rng.random() < 0.6:
            await self._begin(settler, work, what, "look_ahead", "discard_waiting", "settle_discarded", stops=1.0)
        else:
            await self._begin(settler, work, what, "settle", "settle_done", "settle_lanes")

    async def _apply_rules(self) -> None:
        sweeper, width = self._actors.sweeper, self.rng.choice([2, 3, 100])
        work = partial(rules.Rules(sweeper.database, self._policy, self.record.tally).sweep, width)
        statements = ("scan_lanes", "lock_lanes", "discard_waiting", "settle_lanes")
        await self._begin(sweeper, work, f"applies the rules, {width} jobs at a time", *statements, stops=0.7)

    async def _expire(self) -> None:
        replica = self.rng.choice([replica for replica in self._replicas if replica.held or replica.unknown])
        job = self.rng.choice(replica.held + replica.unknown)
        found = await (await self._actors.control.execute(_EXPIRE, (self.name, job.id, False))).fetchall()
        self.record.expired |= {(row[0], row[1]) for row in found}
        self.record.moves.append(f"the lease of {[row[0] for row in found]} expires")
        if job in replica.unknown:
            replica.unknown.remove(job)
        # Half of the expired jobs are never settled, as if the process were killed. The others are settled late.
        elif found and self.rng.random() < 0.5:
            replica.held.remove(job)

    async def _reclaim(self) -> None:
        async def work() -> None:
            found = await reclaim(self._sweep, self._policy)
            self.record.tally["reclaimed"] += len(found)
            self.record.moves.append(f"has reclaimed {[each.id for each in found]}")
            await self._check_dead_letters([each.id for each in found if each.status == "dead"])

        await self._begin(self._actors.sweeper, work, "reclaims", "reclaim", "settle_lanes")

    async def _check_dead_letters(self, ids: list[int]) -> None:
        """Checks that an expired lease only makes a job a dead letter once its attempts exceed `max_attempts`."""
        for id_ in ids:
            row = await (await self._actors.control.execute(_ATTEMPTS, (id_,))).fetchone()
            if row and row[0] <= self._policy.retry.max_attempts:
                self.record.faults.append(f"job {id_} died of an expired lease at attempt {row[0]}")

    async def _operate(self) -> None:
        if action := await self._operator.action():
            what, work, statements = action
            await self._begin(self._actors.operator, work, what, *statements, stops=0.7)

    async def _produce(self) -> None:
        n = self.rng.randrange(len(self._open))
        producer = self._actors.producers[n]
        if self._open[n] and self.rng.random() < 0.6:
            await self._finish_producer(n, commits=self.rng.random() < 0.85)
        else:
            lane = self.rng.choice(self._lanes)
            await self._insert(producer, lane)
            self._open[n] += 1
            self.record.moves.append(f"producer {n} inserts into {lane}")
            if self.rng.random() < 0.5:
                await self._finish_producer(n, commits=True)

    async def _finish_producer(self, n: int, *, commits: bool) -> None:
        producer = self._actors.producers[n]
        # The second producer is left to the check at commit.
        if commits and n == 0 and not self.scenario and self.rng.random() < 0.5:
            await producer.execute(MOVE_OWN_SQL)
            self.record.moves.append(f"producer {n} moves its jobs")
        await (producer.commit() if commits else producer.rollback())
        self._open[n] = 0
        self.record.moves.append(f"producer {n} {'commits' if commits else 'rolls back'}")
        await self._actors.quiet()

    async def _begin_scenario(self) -> None:
        """Starts an operator command that ends the job blocking a lane, and usually pauses the command midway.

        Meanwhile, a job with a lower id commits, runs and finishes. Its settle may also be paused.
        """
        replica, lane = self._replicas[0], self._lanes[0]
        dies = self._policy.on_dead == "block"
        await self._actors.producers[0].execute(_INSERT, (self.name, lane, 1))
        self._open[0] = 1
        self.record.moves.append(f"producer 0 inserts into {lane}")
        for _ in range(self.rng.choice([1, 2, 3])):
            await self._actors.control.execute(_INSERT, (self.name, lane, 1))
        await replica.claim(1, 6, certain=True)
        [first], replica.held = replica.held, []
        await replica.settle([Settlement(first, "dead", holds_lane=True) if dies else Settlement(first, "pending")])
        what, work, statements = self._operator.ends(first.id, dead=dies)
        await self._begin(self._actors.operator, work, what, *statements, stops=0.9)
        await self._finish_producer(0, commits=True)
        await replica.claim(1, 6, certain=True)
        if replica.held:
            [late], replica.held = replica.held, []
            outcome = Settlement(late, "done", chain=self.rng.random() < 0.5)
            settler = self._actors.settlers[replica.number]
            await self._begin(
                settler,
                lambda: replica.settle([outcome]),
                f"0 settles {late.id}",
                "settle",
                "settle_done",
                "settle_lanes",
                stops=0.8,
            )

    async def _begin_with_moved_jobs(self) -> None:
        """Commits a few jobs, of which about half have moved. Longer lanes would rarely show a stranded job."""
        for _ in range(self.rng.randint(2, 4)):
            connection = self.rng.choice([self._actors.producers[0], self._actors.control])
            await self._insert(connection, self.rng.choice(self._lanes))
        await self._actors.producers[0].execute(MOVE_OWN_SQL)
        await self._actors.producers[0].commit()

    async def _insert_now(self) -> None:
        await self._insert(self._actors.control, self.rng.choice(self._lanes))

    async def _insert(self, connection: AsyncConnection, lane: str) -> None:
        place = self.name, lane, self.rng.choice([1, 1, 2])
        await (rules.insert(connection, place, self.rng) if self.ruled else connection.execute(_INSERT, place))

    async def _open_one(self) -> None:
        actor = self.rng.choice([actor for actor in self._actors.all if actor.closed is not None])
        self.record.moves.append(f"actor {actor.number} continues")
        await self._actors.open(actor)

    async def _end(self) -> None:
        """Settles or reclaims all running jobs, and then claims and delivers jobs until none are left."""
        for n in range(len(self._open)):
            await self._finish_producer(n, commits=not self.silent)
        await self._actors.join()
        if not self.silent:
            await self._insert_now()
        self.record.moves.append("the end")
        for replica in self._replicas:
            await replica.finish()
        await self._actors.control.execute(_EXPIRE, (self.name, 0, True))
        while await reclaim(self._sweep, self._policy):
            pass
        await self._actors.control.execute(_RETRIES_DUE, (self.name,))
        while any([await replica.claim(64, 64, certain=True) for replica in self._replicas]):
            for replica in self._replicas:
                await replica.finish()
