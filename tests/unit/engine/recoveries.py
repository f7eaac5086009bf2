"""Replicas that live through a `Trouble` on a simulated clock, with the real decisions, plans and flow control.

A list stands for the table. tests/integration/engine/test_early.py checks that the statements read it in the same way.
"""

import heapq
import itertools
import math
import random
from collections import defaultdict, deque
from dataclasses import dataclass, field
from functools import partial

from relay.engine.deliver.outcome import decide
from relay.engine.early.history import Failures, History, judged
from relay.engine.early.plan import Page, Plan
from relay.engine.early.recent import Recent
from relay.engine.flow.flow_control import FlowControl
from relay.model.destination import Destination, RetryPolicy
from tests.support.troubles import HANGS, Troubled
from tests.unit.engine.attempts import job, result_of

_TAKES_S, _SOON_S, _HEARTBEAT_S = 0.05, 10.0, 5.0


@dataclass(eq=False)
class _Row:
    id: int
    created_s: float
    entity: object
    run_at_s: float
    attempts: int = 0
    claims: int = 0
    #: For each way to fail, with the latest last: the failures, and the lowest number among their attempts.
    failed: dict = field(default_factory=dict)

    def record(self, failure, now_s):
        before, lowest = self.failed.pop(failure.way, None) or (
            Failures(failure.way, 0, now_s, now_s, -math.inf, 0.0, has_charged=False),
            self.attempts,
        )
        delivered_s = -math.inf if failure.delivered_ago_s is None else now_s - failure.delivered_ago_s
        after = before._replace(
            attempts=before.attempts + 1,
            last_s=now_s,
            delivered_s=max(before.delivered_s, delivered_s),
            retry_after_s=max(before.retry_after_s, failure.retry_after_s or 0.0),
        )
        self.failed[failure.way] = after, lowest

    def history(self, destination, rank):
        failures = [each._replace(has_charged=lowest <= self.attempts) for each, lowest in self.failed.values()]
        first_s = min(each.first_s for each in failures)
        known = History(self.id, self.claims, self.claims - self.attempts, rank, None, first_s)
        return judged(known, failures, destination, destination.retry.max_attempts)


class _Replica:
    def __init__(self):
        self.flow, self.plan, self.recent = FlowControl(64), Plan(0.0), Recent()
        self.timer_s, self.turn = 0.0, 0


def lived(trouble, until_s, *, replicas=1, early=True, seed=1):
    """Returns the receiver after the replicas have served it for so long."""
    return _Fleet(trouble, replicas, early, seed).run(until_s)


class _Fleet:
    def __init__(self, trouble, replicas, early, seed):
        self._receiver, self._rng = Troubled(trouble, seed), random.Random(seed)
        self._shop = Destination("shop", "http://127.0.0.1:1/", retry=RetryPolicy(trouble.max_attempts, early=early))
        self._replicas = [_Replica() for _ in range(replicas)]
        self._events, self._serials, self._now_s = [], itertools.count(), 0.0
        # The pending retries, and the due first attempts and retries, by their ids.
        self._retries, self._due = {}, {False: {}, True: {}}
        self._lanes = defaultdict(deque)
        for number, each in enumerate(trouble.inserts):
            entity = object() if each.entity is None else each.entity
            self._at(each.at_s, self._insert, _Row(number, each.at_s, entity, each.at_s))

    def run(self, until_s):
        while self._events and self._events[0][0] < until_s:
            self._now_s, _, event = heapq.heappop(self._events)
            event()
            self._rng.shuffle(self._replicas)
            for replica in self._replicas:
                self._claim(replica)
                early_s = self._claim_early(replica) if self._retries and self._shop.retry.early else math.inf
                next_s = min(early_s, self._now_s + (replica.flow.next_change_s(self._now_s) or math.inf)) + 0.001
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
        """First attempts and retries take turns, and every second probe is the newest job."""
        flow, now_s = replica.flow, self._now_s
        while (self._due[False] or self._due[True]) and flow.free(now_s):
            fresh, retries = self._due[False], self._due[True] if flow.free_for_retries(now_s) else {}
            if not (fresh or retries):
                return
            replica.turn += 1
            saved = flow.save(now_s)
            if saved.breaker == "half_open" and saved.has_opened and saved.probes % 2 == 0:
                self._send(replica, next(reversed((fresh or retries).values())))
            else:
                due = (fresh or retries) if replica.turn % 3 else (retries or fresh)
                self._send(replica, next(iter(due.values())))

    def _claim_early(self, replica):
        """Does what `EarlyTries.step` does, and returns when to look again."""
        flow, plan, now_s = replica.flow, replica.plan, self._now_s
        if held := flow.held(now_s):
            plan.wait_for_due_jobs(now_s, held[1] - now_s)
        while (next_s := min(plan.credit_s, plan.timed_s)) <= now_s:
            passes = plan.passes_breaker or plan.timed_s <= now_s
            room = 0 if plan.timed_s <= now_s and flow.state(now_s) != "closed" else flow.free_for_retries(now_s)
            if not (room := 1 if passes and flow.can_admit(now_s) else room):
                return now_s + min(max(flow.wait_s(now_s), 0.05), 5.0)
            if plan.timed_s <= now_s:
                jobs = self._page(plan.timed_page(is_closed=flow.state(now_s) == "closed"))
                chosen = [choice[0] for choice in plan.timed_tries(now_s, jobs)]
            elif chosen := plan.take(now_s, room):
                waiting = (each for each in chosen if each.id in self._retries)
                chosen = [each for each in waiting if self._retries[each.id].claims == each.claims]
                plan.spend(len(chosen))
            else:
                plan.on_page(now_s, Page(self._page(plan.begin_page(now_s)), None))
            for each in chosen:
                if passes:
                    flow.admit(now_s)
                if flow.free_for_retries(now_s):
                    self._send(replica, self._retries[each.id], each.early)
        return next_s

    def _page(self, position):
        rows = (row for row in self._retries.values() if position.with_due or row.run_at_s > self._now_s + _SOON_S)
        return [row.history(self._shop, self._rng.random()) for row in rows]

    def _send(self, replica, row, early=None):
        self._due[row.attempts > 0].pop(row.id, None)
        self._retries.pop(row.id, None)
        permit = replica.flow.take(self._now_s, retry=row.attempts > 0)
        row.attempts, row.claims = row.attempts + 1, row.claims + 1
        kind = {"early": early, "extra": permit.role == "extra", "due_s": row.created_s}
        sent = job(row.id, attempts=row.attempts, uncharged=row.claims - row.attempts, **kind)
        reply = self._receiver.reply(row.id, self._now_s)
        takes_s = self._shop.deadline_s if reply == HANGS else _TAKES_S
        self._at(self._now_s + takes_s, self._end, replica, row, sent, permit, reply)

    def _end(self, replica, row, sent, permit, reply):
        flow, plan, now_s, rng = replica.flow, replica.plan, self._now_s, self._rng.random()
        took_s = now_s - permit.began_s
        others = replica.recent.others(sent, now_s, delivered_s=plan.delivered_s, any_delivered_s=plan.delivered_s)
        ended = decide(sent, result_of(reply), self._shop, duration_s=took_s, rng=rng, now_epoch_s=0, others=others)
        flow.finish(permit, ended.signal, now_s, self._rng.random(), ended.retry_after_s, took_s=took_s)
        if ended.retry_after_s:
            self._at(now_s + rng * _HEARTBEAT_S, self._share_hold, now_s + ended.retry_after_s)
        replica.recent.record(ended.settlement, now_s)
        if ended.settlement.status == "done":
            plan.on_delivered(now_s, sent, self._shop.retry)
        else:
            plan.on_undelivered(now_s, ended.settlement, wait_s=flow.wait_s(now_s))
        self._settle(replica, row, ended.settlement)

    def _share_hold(self, until_s):
        for each in self._replicas:
            each.flow.hold(self._now_s, until_s - self._now_s)

    def _settle(self, replica, row, settlement):
        if settlement.status != "pending":
            (lane := self._lanes[row.entity]).popleft()
            if lane:
                self._become_due(lane[0], 0)
            return
        if not self._retries and row.claims == 1:
            for other in self._replicas:
                if other is not replica:
                    other.plan.on_retries_appeared(self._now_s)
        row.record(settlement.failure, self._now_s)
        row.attempts -= not settlement.charged
        row.run_at_s = max(row.run_at_s, self._now_s + settlement.delay_s)
        self._retries[row.id] = row
        self._at(row.run_at_s, self._become_due, row, row.claims)
