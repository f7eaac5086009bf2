"""A customer who restores a backup and resends from its time gets every lost event back, or is warned first.

The histories are random. They run the real claim, settle, retention and resend statements against a receiver that
keeps its own state.
"""

import contextlib
import copy
import random
from dataclasses import dataclass, field
from datetime import timedelta

import pytest

from relay.errors import QuotaExceededError, RelayError
from relay.maintenance.deletion import prune_jobs
from relay.operator.endpoints import resending, resending_delivered
from relay.operator.endpoints.resend_stop import stop_all
from relay.operator.endpoints.resending_delivered import DeliveredRange, preview, resend_delivered
from tests.support.endpoints.rows import create_endpoint, job, with_policy
from tests.support.engine.jobs import LEASE_S, claim, dead, done, retry
from tests.support.engine.store import Store
from tests.support.queries import column, value

HOUR = timedelta(hours=1)
RETENTION = 24 * HOUR
LET_PASS = """
WITH jobs AS (
    UPDATE outbox.job SET created_at = created_at - %(time)s, scheduled_at = scheduled_at - %(time)s,
                          run_at = run_at - %(time)s, finished_at = finished_at - %(time)s
),
deliveries AS (UPDATE outbox.delivery SET delivered_at = delivered_at - %(time)s),
attempts AS (UPDATE outbox.attempt SET failed_at = failed_at - %(time)s),
redrives AS (UPDATE outbox.redrive SET redriven_at = redriven_at - %(time)s),
operations AS (UPDATE outbox.operation SET at = at - %(time)s)
UPDATE outbox.pruned_history SET finished_at = finished_at - %(time)s
"""


@dataclass
class Customer:
    """The receiver's database: the events that it has, and the event that each entity received last."""

    events: set[int] = field(default_factory=set)
    states: dict[str, int] = field(default_factory=dict)


class History:
    def __init__(self, scope, connection, name, rng):
        self.scope, self.connection, self.name, self.rng = scope, connection, name, rng
        self.store = Store(scope.database, locked_by="one", lease_s=LEASE_S)
        self.customer, self.is_paused = Customer(), False
        self.backup, self.backup_at = Customer(), None
        self.newest, self.received_since_backup = {}, {}

    async def take_backup(self):
        self.backup, self.backup_at = copy.deepcopy(self.customer), await value(self.connection, "SELECT now()")
        self.received_since_backup = {}

    async def insert(self):
        schedule = dict.fromkeys(("run_at", "scheduled_at"), f"now() + interval '{self.rng.randint(1, 30)} h'")
        state = schedule if self.rng.random() < 0.15 else {}
        await job(self.connection, "acme", state, entity_key=self.rng.choice([None, *"abcdefgh"]))

    async def deliver(self, failures=0.25):
        claimed = [] if self.is_paused else await claim(self.store, self.name, free=self.rng.choice([2, 64]))
        settlements = []
        for each in claimed:
            if self.rng.random() < failures:
                blocks = self.rng.random() < 0.2 and each.entity_key is not None and not each.redrive
                settlements.append(self.rng.choice([retry(each, 7_200.0), dead(each, blocks=blocks)]))
                continue
            self.customer.events.add(each.id)
            self.received_since_backup[each.id] = each.entity_key
            if each.entity_key:
                self.customer.states[each.entity_key] = each.id
                self.newest[each.entity_key] = max(each.id, self.newest.get(each.entity_key, 0))
            settlements.append(done(each))
        if settlements:
            await self.store.settle(settlements)

    async def pause_or_resume(self):
        self.is_paused = not self.is_paused and self.rng.random() < 0.5

    async def let_pass(self, time=None):
        time = time or self.rng.choice([0.1, 1, 3, 8]) * HOUR
        await self.connection.execute(LET_PASS, {"time": time})
        self.backup_at = self.backup_at and self.backup_at - time

    async def prune(self):
        await prune_jobs(self.scope.database, RETENTION.total_seconds(), limit=100)

    async def resend_one(self):
        if ids := await column(self.connection, "SELECT id FROM outbox.job WHERE finished_at IS NOT NULL ORDER BY id"):
            with contextlib.suppress(RelayError):
                # Prefer old jobs, which the most jobs have overtaken.
                await resending.resend(self.scope, min(self.rng.choices(ids, k=2)), with_later=True)

    async def resend_range(self):
        """Starts a resend, but does not continue it."""
        await resend_delivered(self.scope, self.name, DeliveredRange(self.rng.randint(1, 20) * HOUR))

    async def stop_resend(self):
        await stop_all(self.scope, self.name)

    async def run(self, steps):
        weights = {
            self.insert: 12,
            self.deliver: 12,
            self.let_pass: 4,
            self.prune: 2,
            self.pause_or_resume: 2,
            self.resend_one: 3,
            self.resend_range: 0.5,
            self.stop_resend: 0.3,
        }
        for step in self.rng.choices(list(weights), list(weights.values()), k=steps):
            await step()

    async def resend_from(self, since):
        """Resends a range to its end, while jobs are delivered and the quota runs out. Returns the number resent."""
        scope, cursor, resent = with_policy(self.scope, resends_per_hour=5), None, 0
        while True:
            try:
                batch = await resend_delivered(scope, self.name, DeliveredRange(since), cursor)
            except QuotaExceededError:
                await self.connection.execute("DELETE FROM outbox.tenant_allowance")
                continue
            resent, cursor = resent + batch.resent, batch.cursor
            if cursor is None:
                return resent
            await self.deliver(failures=0)

    async def drain(self):
        self.is_paused = False
        await self.connection.execute("UPDATE outbox.job SET run_at = now() WHERE finished_at IS NULL")
        while await value(self.connection, "SELECT count(*) FROM outbox.job WHERE status = 'pending'"):
            await self.deliver(failures=0)


@pytest.mark.parametrize("seed", [*range(8), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(8, 300))])
async def test_resend_from_a_backup_restores_every_event_and_newest_state_or_warns(acme, connection, monkeypatch, seed):
    rng = random.Random(seed)
    monkeypatch.setattr(resending, "MAX_JOBS", rng.choice([2, 500]))
    monkeypatch.setattr(resending_delivered, "SCAN_SIZE", rng.choice([3, 3, 5_000]))
    monkeypatch.setattr(resending_delivered, "LATE_CAP", rng.choice([2, 50_000, 50_000]))
    history = History(acme, connection, await create_endpoint(acme), rng)
    await history.run(rng.randint(30, 120))
    # A backlog gives most entities a new event after the backup, so half of the histories have none.
    if seed % 2:
        await history.drain()
    await history.let_pass(HOUR)
    await history.take_backup()
    await history.run(rng.randint(0, 30))
    # Any new event hides an entity's old state, so end with resends that no new event follows.
    for _ in range(rng.randint(0, 3)):
        await rng.choice([history.deliver, history.prune])()
        await history.resend_one()
        await history.resend_one()
    had, history.customer = history.customer.events, history.backup
    retained = set(await column(connection, "SELECT id FROM outbox.job"))

    previewed = await preview(acme, history.name, DeliveredRange(history.backup_at))
    is_incomplete = "incomplete_history" in [warning.code for warning in previewed.found.warnings]
    assert is_incomplete == bool(history.received_since_backup.keys() - retained)
    while advised := previewed.found.redelivered_since:
        assert advised < previewed.found.since
        previewed = await preview(acme, history.name, DeliveredRange(advised))
    assert await history.resend_from(previewed.found.since) >= previewed.jobs
    await history.drain()

    assert len(had & retained - history.customer.events) <= previewed.skipped
    if not ({warning.code for warning in previewed.found.warnings} - {"failed_events"} or previewed.skipped):
        entities = set(filter(None, history.received_since_backup.values()))
        assert {key: history.customer.states[key] for key in entities} == {key: history.newest[key] for key in entities}
