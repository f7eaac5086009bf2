"""When the idle flag, which makes inserts send a NOTIFY, is set and cleared. The tests control the clock."""

import random

import pytest

from relay.engine.claim.idle_flag import IdleFlag, NotifyLocks
from relay.model.notification import CommitLatency, ProducerActivity

COMMITS_S = [0.002, 0.005, 0.02, 0.2]


class Outbox:
    """One replica's view of one database's idle flag. Writes happen as soon as `IdleFlag` wakes its loop."""

    def __init__(self, commit_s, locks=None, *, server=1.0, notify=True, hears=True, commits=0):
        self.now_s, self.hears, self.writes, self.is_woken = 1_000.0, hears, [], True
        self.early_beats_s = []
        self.flag = IdleFlag(
            notify=notify,
            is_listening=lambda: self.hears,
            locks=NotifyLocks() if locks is None else locks,
            wake=lambda: setattr(self, "is_woken", True),
            wake_heartbeat=lambda: self.early_beats_s.append(self.now_s),
        )
        self.flag.on_commit_latency(self.now_s, CommitLatency(server, commit_s))
        self.look(commits)
        self.write_if_woken()

    def look(self, commits=0.0, oldest_transaction=9, next_transaction=9):
        if self.flag.needs_producer_activity:
            self.flag.on_producer_activity(
                self.now_s, ProducerActivity(commits, 1, oldest_transaction, next_transaction)
            )

    def write(self):
        if (idle := self.flag.pending_write(self.now_s)) is not None:
            self.writes.append(idle)
            self.flag.on_written(idle=idle)

    def write_if_woken(self):
        if self.is_woken:
            self.is_woken = False
            self.write()

    def hear(self, after_s):
        """Advances the clock by `after_s`, and then receives the NOTIFY of a commit."""
        self.now_s += after_s
        self.flag.on_commit(self.now_s)
        self.write_if_woken()

    def saturate(self, commit_s):
        """Simulates back-to-back commits, and returns the seconds until the idle flag is cleared (at most about 60)."""
        began_s = self.now_s
        while self.flag.is_set and self.now_s < began_s + 60:
            self.hear(commit_s)
        return self.now_s - began_s

    def pass_a_second(self, commits=0.0, **transactions):
        self.now_s += 1.0
        self.write()
        self.look(commits, **transactions)


@pytest.mark.parametrize("commit_s", COMMITS_S)
def test_back_to_back_commits_clear_the_idle_flag_almost_immediately(commit_s):
    assert Outbox(commit_s).saturate(commit_s) <= 0.15 + 2 * commit_s


@pytest.mark.parametrize("commit_s", COMMITS_S)
@pytest.mark.parametrize(("busy", "raised"), [(0.2, True), (0.3, False)])
def test_idle_flag_is_cleared_if_notify_lock_utilization_exceeds_25_percent(commit_s, busy, raised):
    outbox = Outbox(commit_s)
    while outbox.flag.is_set and outbox.now_s < 1_060:
        outbox.hear(commit_s / busy)
    assert outbox.flag.is_set == raised


@pytest.mark.parametrize("commit_s", [0.0001, 0.002, 0.005, 0.02])
def test_idle_flag_stays_set_during_an_hour_of_light_random_traffic(commit_s):
    outbox, rng = Outbox(commit_s), random.Random(1)
    for _ in range(7_200):
        outbox.hear(commit_s + rng.expovariate(2.0))
    assert outbox.writes == [True]


def test_high_notify_rate_clears_the_idle_flag_even_if_commits_are_fast():
    assert Outbox(0.00001).saturate(0.001) < 1.0


@pytest.mark.parametrize(("measured_s", "raised"), [([0.9], True), ([0.9, 0.9], False), ([0.9, 0.9, 0, 0, 0], False)])
def test_one_slow_commit_latency_sample_is_ignored_but_two_clear_the_idle_flag(measured_s, raised):
    outbox = Outbox(0.001)
    for seconds in measured_s:
        outbox.flag.on_commit_latency(outbox.now_s, CommitLatency(1.0, seconds))
    outbox.saturate(0.1)
    assert outbox.flag.is_set == raised


def test_commit_latency_is_not_measured_while_no_jobs_arrive():
    outbox = Outbox(0.001)
    outbox.pass_a_second()
    assert not outbox.flag.needs_commit_latency
    outbox.hear(60)
    assert (outbox.flag.needs_commit_latency, outbox.early_beats_s) == (True, [])


def test_burst_after_an_idle_period_triggers_a_new_commit_latency_measurement():
    outbox = Outbox(0.001)
    outbox.now_s += 3_600
    for _ in range(5):
        outbox.hear(0.02)
    assert outbox.early_beats_s == [outbox.now_s]
    outbox.flag.on_commit_latency(outbox.now_s, CommitLatency(1.0, 0.02))
    assert outbox.saturate(0.02) < 0.2


def test_two_fast_samples_do_not_override_a_slow_commit_latency_estimate():
    outbox = Outbox(0.02)
    for outbox.now_s in (4_000.0, 4_005.0):
        outbox.flag.on_commit_latency(outbox.now_s, CommitLatency(1.0, 0.001))
    assert outbox.saturate(0.02) < 0.2


class Server:
    """A server with 16 databases, whose commits take 20 ms."""

    def __init__(self):
        self.locks = NotifyLocks()
        self.outboxes = [Outbox(0.02, self.locks) for _ in range(16)]

    @property
    def raised(self):
        for outbox in self.outboxes:
            outbox.write_if_woken()
        return [outbox.flag.is_set for outbox in self.outboxes]

    def hear(self, places):
        """Simulates back-to-back commits in the databases with the given indexes."""
        for place in places:
            for outbox in self.outboxes:
                outbox.now_s += 0.02
            self.outboxes[place].hear(0.0)

    def pass_seconds(self, seconds, commits):
        for _ in range(seconds):
            for outbox, its_commits in zip(self.outboxes, commits, strict=True):
                outbox.pass_a_second(its_commits)


def test_combined_load_of_databases_clears_all_idle_flags_on_their_server_only():
    server = Server()
    apart = Outbox(0.02, server.locks, server=2.0)
    server.hear(range(15))
    apart.write()
    assert (server.raised, apart.flag.is_set) == ([False] * 16, True)


def test_idle_flags_stay_cleared_while_the_servers_combined_load_is_high():
    server = Server()
    server.hear(range(15))
    assert not any(server.raised)
    for outbox in server.outboxes:
        outbox.flag.on_cleared_by_peer(outbox.now_s)  # a replica also receives its own NOTIFY
    server.pass_seconds(60, [2] * 16)
    assert [outbox.writes for outbox in server.outboxes] == [[True, False]] * 16


def test_database_that_wakes_on_a_busy_server_does_not_set_its_idle_flag():
    server = Server()
    server.hear(range(15))
    assert Outbox(0.02, server.locks).writes == []


def test_quiet_database_keeps_its_idle_flag_when_one_other_database_is_busy():
    server = Server()
    server.hear([1, *[0] * 64, 1])
    server.pass_seconds(60, [3_000, 1, *[0] * 14])
    assert server.raised == [False] + [True] * 15
    assert server.outboxes[1].writes == [True]


def test_quiet_database_sets_its_idle_flag_again_while_other_databases_stay_busy():
    server = Server()
    server.hear(range(15))
    server.pass_seconds(6, [100] * 15 + [1])
    assert server.raised == [False] * 15 + [True]


@pytest.mark.parametrize("commit_s", COMMITS_S)
def test_idle_flag_stays_cleared_while_producers_are_busy(commit_s):
    outbox = Outbox(commit_s)
    outbox.saturate(commit_s)
    for _ in range(600):
        outbox.pass_a_second(commits=2 / commit_s)
    assert outbox.writes == [True, False]


def test_idle_flag_is_set_5_s_after_a_burst_subsides():
    outbox, raised = Outbox(0.02), []
    outbox.saturate(0.02)
    for _ in range(5):
        outbox.pass_a_second(commits=3)
        raised.append(outbox.flag.is_set)
    assert raised == [False] * 4 + [True]


def test_idle_flag_is_cleared_again_if_a_peer_sets_it_while_producers_are_busy():
    outbox = Outbox(0.02)
    outbox.saturate(0.02)
    for _ in range(8):
        outbox.hear(0.02)
    assert outbox.writes == [True, False, False]


def test_replica_that_starts_while_producers_are_busy_does_not_set_the_idle_flag():
    assert Outbox(0.005, commits=100).writes == []


def test_idle_flag_is_not_set_before_producer_activity_is_sampled():
    outbox = Outbox(0.005, hears=False)
    outbox.hears = True
    assert (outbox.flag.pending_write(outbox.now_s), outbox.flag.needs_producer_activity) == (None, True)


def test_replica_clears_the_idle_flag_when_a_peer_has_cleared_it():
    outbox = Outbox(0.001)
    outbox.flag.on_cleared_by_peer(outbox.now_s)
    outbox.write_if_woken()
    assert outbox.writes == [True, False]


def test_notify_is_relied_on_only_after_transactions_older_than_the_idle_flag_end():
    outbox, announces = Outbox(0.001), []
    for oldest, following in ((5, 9), (8, 20), (9, 30)):
        outbox.pass_a_second(oldest_transaction=oldest, next_transaction=following)
        announces.append(outbox.flag.notifies_all_jobs)
    assert (announces, outbox.flag.needs_producer_activity) == ([False, False, True], False)


def test_replica_without_a_working_listen_does_not_set_the_idle_flag():
    outbox = Outbox(0.001, hears=False)
    assert (outbox.writes, outbox.flag.needs_producer_activity) == ([], False)


def test_idle_flag_is_cleared_while_the_listen_connection_is_lost():
    outbox = Outbox(0.001)
    for outbox.hears in (False, True):
        outbox.look()
        outbox.write()
    assert outbox.writes == [True, False, True]


def test_idle_flag_is_cleared_once_if_notify_is_disabled():
    outbox = Outbox(0.001, notify=False)
    outbox.pass_a_second()
    assert (outbox.writes, outbox.flag.needs_producer_activity) == ([False], False)


def test_failed_write_to_clear_the_idle_flag_is_retried():
    outbox = Outbox(0.001)
    outbox.flag.on_cleared_by_peer(outbox.now_s)
    outbox.flag.begin_clear()
    assert (outbox.flag.is_set, outbox.flag.pending_write(outbox.now_s)) == (False, False)
