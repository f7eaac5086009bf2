"""Simulates replicas during a `FailureScenario` in virtual time, using the real retry rules and flow control.

In-memory collections replace the job table. tests/integration/engine/test_retries.py checks that the SQL statements
behave the same way.
"""

import heapq
import itertools
import math
import random
from collections import defaultdict, deque
from dataclasses import dataclass
from functools import partial

from relay.engine.deliver.outcome import decide_outcome
from relay.engine.flow.flow_control import FlowControl
from relay.engine.retries.early_tries import add_early_try
from relay.engine.retries.recent import OutcomeTracker
from relay.engine.retries.recovery import ANY_KIND, MAX_DUE_RETRIES, MIN_OUTAGE_S, Outage, RecoveryScan, RetryCursor
from relay.model.delivery import RetryState
from relay.model.destination import Destination, RetryPolicy
from relay.model.fleet import HEARTBEAT_S
from relay.rules.backoff import MIN_EARLY_DELAY_S
from tests.support.failure_scenarios import HANGS, SimulatedReceiver, to_send_result
from tests.unit.engine.attempts import job

_TAKES_S = 0.05


@dataclass(eq=False)
class _Row:
    id: int
    created_s: float
    entity: object
    run_at_s: float
    attempts: int = 0
    claims: int = 0
    planned_s: float = -math.inf
    since_s: float = 0.0
    kind: str | None = None
    not_before_s: float | None = None


class _Replica:
    def __init__(self):
        self.flow, self.recent, self.recovery = FlowControl(64), OutcomeTracker(), RecoveryScan()
        self.timer_s, self.turn, self.delivered_s = 0.0, 0, -math.inf
        self.outage = Outage()


def simulate_recovery(trouble, until_s, *, replicas=1, early=True, seed=1):
    """Runs the scenario until `until_s`, and returns the simulated receiver with its record of requests."""
    return _Fleet(trouble, replicas, early, seed).run(until_s)


class _Fleet:
    def __init__(self, trouble, replicas, early, seed):
        self._receiver, self._rng = SimulatedReceiver(trouble, seed), random.Random(seed)
        self._shop = Destination("shop", "http://127.0.0.1:1/", retry=RetryPolicy(trouble.max_attempts, early=early))
        self._replicas = [_Replica() for _ in range(replicas)]
        self._events, self._serials, self._now_s = [], itertools.count(), 0.0
        # The pending retries, and the due jobs (first attempts under False, retries under True), keyed by job id.
        self._retries, self._due = {}, {False: {}, True: {}}
        self._lanes = defaultdict(deque)
        # The time of the last delivery that a heartbeat has stored.
        self._delivered_s = -math.inf
        for number, each in enumerate(trouble.inserts):
            entity = object() if each.entity is None else each.entity
            self._at(each.at_s, self._insert, _Row(number, each.at_s, entity, each.at_s))

    def run(self, until_s):
        while self._events and self._events[0][0] < until_s:
            self._now_s, _, event = heapq.heappop(self._events)
            event()
            self._rng.shuffle(self._replicas)
            for replica in self._replicas:
                if replica.recovery.next_page_s <= self._now_s:
                    self._bring_along(replica.recovery)
                self._claim(replica)
                # While the breaker is sifting, first attempts may start immediately, but retries wait for the next
                # probe.
                flow = replica.flow
                change_s = self._now_s + (flow.ready_in_s(self._now_s) or flow.wait_s(self._now_s) or math.inf)
                next_s = max(self._now_s, min(replica.recovery.next_page_s, change_s)) + 0.001
                if next_s < math.inf and not self._now_s < replica.timer_s <= next_s:
                    replica.timer_s = next_s
                    self._at(next_s, bool)
        return self._receiver

    def _at(self, at_s, event, *arguments):
        heapq.heappush(self._events, (at_s, next(self._serials), partial(event, *arguments)))

    def _insert(self, row):
        self._lanes[row.entity].append(row)
        if len(self._lanes[row.entity]) == 1:
            self._become_due(row, 0)

    def _become_due(self, row, claims):
        if row.claims == claims:
            self._due[row.attempts > 0][row.id] = row

    def _claim(self, replica):
        """Starts due jobs, mixing first attempts and retries. Every second probe uses the newest job."""
        flow, now_s = replica.flow, self._now_s
        while (self._due[False] or self._due[True]) and flow.free(now_s):
            fresh, retries = self._due[False], self._due[True] if flow.free_for_retries(now_s) else {}
            if not (fresh or retries):
                return
            replica.turn += 1
            saved = flow.save(now_s)
            if saved.breaker == "half_open" and saved.has_opened and saved.probes % 2 == 0:
                self._send(replica, max((*fresh.values(), *retries.values()), key=lambda row: row.created_s))
            else:
                due = (fresh or retries) if replica.turn % 3 else (retries or fresh)
                self._send(replica, next(iter(due.values())))

    def _bring_along(self, recovery):
        """Simulates expedite_retries.sql, with a single page that contains all retries."""
        now_s, after = self._now_s, recovery.begin_page(self._now_s)
        reach_s = recovery.max_ages_s if self._shop.retry.early else {}
        start = max((now_s + MIN_EARLY_DELAY_S, math.inf), (after.run_at or 0.0, after.id))
        room = MAX_DUE_RETRIES - len(self._due[True])
        reached = [
            row
            for row in self._retries.values()
            if now_s - row.since_s <= max(reach_s.get(row.kind, -1), reach_s.get(ANY_KIND, -1))
            if (row.run_at_s, row.id) > start and row.not_before_s is not None and row.not_before_s < row.run_at_s
        ]
        for row in sorted(reached, key=lambda row: (row.run_at_s, row.id)):
            if (room := room - 1) < 0:
                return recovery.end_page(RetryCursor(1, row.run_at_s, row.id - 1), is_full=True)
            row.run_at_s = max(now_s, row.not_before_s)
            if now_s - row.since_s <= reach_s.get(row.kind, -1):
                row.not_before_s = None
            self._at(row.run_at_s, self._become_due, row, row.claims)
        return recovery.end_page(None, is_full=False)

    def _send(self, replica, row):
        now_s, failing = self._now_s, None
        self._due[row.attempts > 0].pop(row.id, None)
        self._retries.pop(row.id, None)
        request = replica.flow.take(now_s, retry=row.attempts > 0)
        if row.attempts:
            is_early, is_brought_along = row.planned_s > now_s, row.not_before_s is None
            failing = RetryState(row.planned_s, is_early, row.since_s, row.kind, is_brought_along, self._delivered_s)
        row.attempts, row.claims = row.attempts + 1, row.claims + 1
        role = {"probe": request.role == "probe", "extra": request.role == "extra"}
        sent = job(row.id, attempts=row.attempts, uncharged=row.claims - row.attempts, retry_state=failing, **role)
        reply = self._receiver.reply(row.id, now_s)
        takes_s = self._shop.deadline_s if reply == HANGS else _TAKES_S
        self._at(now_s + takes_s, self._end, replica, row, sent, request, reply)

    def _end(self, replica, row, sent, request, reply):
        flow, recent, now_s, rng = replica.flow, replica.recent, self._now_s, self._rng.random()
        took_s, observed = now_s - request.began_s, recent.recent_results(sent, now_s, replica.delivered_s)
        ended = decide_outcome(
            sent, to_send_result(reply), self._shop, duration_s=took_s, jitter=rng, now_epoch_s=0, recent=observed
        )
        settlement = add_early_try(
            ended.settlement,
            self._shop,
            [recent.budget],
            now_s,
            delivered_s=replica.delivered_s,
            is_recovering=replica.recovery.covers(sent.retry_state, now_s),
        )
        flow.finish(request, ended.signal, now_s, self._rng.random(), ended.retry_after_s, took_s=took_s)
        if ended.retry_after_s:
            self._at(now_s + rng * HEARTBEAT_S, self._share_hold, now_s + ended.retry_after_s)
        recent.record(settlement, now_s)
        if settlement.status == "done":
            replica.delivered_s = now_s
            self._at(now_s + rng * HEARTBEAT_S, self._store_delivery, now_s)
            if sent.retry_state and (sent.retry_state.is_expedited or now_s - row.since_s >= MIN_OUTAGE_S):
                replica.recovery.on_recovered(row.kind, now_s - row.since_s)
            if replica.outage.triggers_recovery(now_s):
                replica.recovery.on_recovered(ANY_KIND, now_s - replica.outage.since_s)
            replica.outage = Outage()
        else:
            replica.outage.on_failure(now_s, has_early_try=recent.budget.available(now_s) >= 1)
        self._settle(row, settlement)

    def _store_delivery(self, at_s):
        self._delivered_s = max(self._delivered_s, at_s)

    def _share_hold(self, until_s):
        for each in self._replicas:
            each.flow.hold(self._now_s, until_s - self._now_s)

    def _settle(self, row, settlement):
        if settlement.status != "pending":
            (lane := self._lanes[row.entity]).popleft()
            if lane:
                self._become_due(lane[0], 0)
            return
        now_s, retry = self._now_s, settlement.retry
        row.attempts -= not settlement.counts_as_attempt
        row.planned_s = max(now_s + settlement.delay_s, -math.inf if settlement.counts_as_attempt else row.planned_s)
        row.run_at_s = min(row.planned_s, math.inf if retry.early_in_s is None else now_s + retry.early_in_s)
        row.since_s = now_s if retry.is_first_failure else row.since_s
        row.kind, row.not_before_s = retry.kind, now_s + retry.not_before_s
        self._retries[row.id] = row
        self._at(row.run_at_s, self._become_due, row, row.claims)
