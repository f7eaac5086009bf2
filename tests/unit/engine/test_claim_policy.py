"""The claim policy: when it claims, for which destinations, how many jobs, and from which index position.

No database is used. Each test supplies the results of the claims and polls.
"""

import math
import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from relay.engine.claim.policy import BatchClaim, FastClaim
from relay.model.claim import START, ClaimResult, Cursor, FirstDue, ScannedRange
from relay.model.delivery import Job
from relay.model.destination import Destination
from tests.support.engine.policy import MAIL, SHOP, PolicyHarness
from tests.support.profiling import count_calls

NOW = datetime(2026, 1, 1, tzinfo=UTC)
LATE = Cursor(NOW - timedelta(minutes=1), 3)
LIMITED = replace(SHOP, max_in_flight_total=2)


def jobs(number: int) -> list[Job]:
    """Returns first attempts for `shop`."""
    return [Job(n, "shop", "t", None, f"key-{n}", "x/y", b"{}", {}, attempts=1, claims=1) for n in range(number)]


def names(claim: FastClaim | BatchClaim) -> list[str]:
    return [turn.name for turn in claim.candidates]


def start(claim: BatchClaim) -> Cursor:
    """Returns the index position at which a claim starts to read first attempts with priority 1."""
    [after] = [each.after for each in claim.ranges if each.priority == 1 and not each.retries]
    return after


class Replica(PolicyHarness):
    """A harness that passes the claim and poll results chosen by the test to the claim policy."""

    def plan(self) -> FastClaim | BatchClaim:
        """Returns the claim that is due. There must be exactly one."""
        [claim] = self.policy.due_claims()
        return claim

    def complete_claim(self, claim, found: int = 0, *, rows: int | None = None, left=None) -> None:
        """Completes a claim that started `found` jobs for `shop` and scanned `rows` rows (by default, `found`)."""
        rows = found if rows is None else rows
        if isinstance(claim, FastClaim):
            self.policy.on_fast_claim(claim, jobs(found), with_more=["shop"] * (rows > found))
        else:
            scanned = [ScannedRange("shop", 1, rows, Cursor(NOW, 7))] if rows else []
            self.policy.on_batch_claim(claim, ClaimResult(jobs(found), scanned, left or {}))

    def claim(self, found: int = 0, *, took_s: float = 0.0, **result) -> FastClaim | BatchClaim:
        """Wakes `shop`, then completes and returns the resulting claim."""
        self.policy.wake("shop")
        claim = self.plan()
        self.now_s += took_s
        self.complete_claim(claim, found, **result)
        return claim

    def pauses_s(self) -> list[float]:
        """Completes empty claims until no claim is scheduled, and returns the delay before each claim."""
        pauses_s = []
        while (pause_s := self.policy.next_claim_in_s()) < math.inf:
            pauses_s.append(pause_s)
            assert len(pauses_s) < 100
            self.now_s += pause_s
            self.complete_claim(self.plan())
        return pauses_s

    def scout(self, name: str = "shop", before: Cursor = START) -> None:
        """Simulates a poll that finds a due first attempt with priority 1."""
        self.policy.on_polled([FirstDue(name, 1, retries=False, before=before)], next_due_s=math.inf, took_s=0.0)


def idle_replica(*destinations: Destination, free: int = 64) -> Replica:
    """Returns an idle replica with no claim scheduled."""
    replica = Replica(destinations or (SHOP,), free=free)
    replica.announce()
    while replica.policy.next_claim_in_s() < math.inf:
        replica.complete_claim(replica.plan())
    return replica


def about(*seconds: float) -> list[object]:
    """Returns matchers for the given delays that allow for 10% jitter."""
    return [pytest.approx(each, rel=0.101) for each in seconds]


# When to claim


def test_delay_between_empty_claims_doubles_up_to_poll_s() -> None:
    replica = Replica(is_listening=False)
    replica.announce()
    replica.claim()
    assert replica.pauses_s() == about(0.01, 0.02, 0.04, 0.08, 0.16, 0.32, 0.64, 1.0)


def test_without_notify_repeated_empty_claims_stop_once_their_backoff_reaches_50_ms() -> None:
    replica = Replica()
    replica.claim(found=1)
    assert replica.pauses_s() == about(0.005, 0.01, 0.02, 0.04, 0.05)


def test_waking_a_destination_resets_the_claim_backoff() -> None:
    replica = Replica()
    replica.claim()
    replica.pauses_s()
    replica.claim()
    assert [replica.policy.next_claim_in_s()] == about(0.01)
    assert replica.woken == {"claim": 2}


def test_no_follow_up_claim_is_scheduled_while_every_insert_sends_a_notify() -> None:
    replica = Replica()
    replica.announce()
    replica.claim(found=1)
    assert replica.policy.next_claim_in_s() == math.inf


def test_follow_up_claims_continue_just_after_inserts_are_told_to_send_notify() -> None:
    replica = Replica()
    replica.flag.on_written(idle=True)
    replica.claim(found=1)
    assert [replica.policy.next_claim_in_s()] == about(0.005)


def test_follow_up_claims_resume_as_soon_as_notify_on_insert_is_being_turned_off() -> None:
    replica = idle_replica()
    replica.flag.begin_clear()
    replica.claim(found=1)
    assert replica.policy.next_claim_in_s() < math.inf


def test_poll_interval_stays_short_while_claims_find_jobs_without_a_notify() -> None:
    replica = Replica()
    for _ in range(8):
        replica.claim(found=1)
        assert [replica.policy.on_polled([], next_due_s=math.inf, took_s=0.0)] == about(0.05)


def test_claim_is_repeated_if_it_reads_a_due_job_without_starting_the_job() -> None:
    replica = Replica()
    replica.announce()
    replica.claim(found=0, rows=1)
    assert [replica.policy.next_claim_in_s()] == about(0.01)


@pytest.mark.parametrize(("free", "kind"), [(8, BatchClaim), (64, FastClaim)])
def test_notify_during_a_claim_triggers_another_claim_immediately(free: int, kind: type) -> None:
    """The running claim may have started before the new job was committed."""
    replica = idle_replica(free=free)
    replica.policy.wake("shop")
    claim = replica.plan()
    assert isinstance(claim, kind)
    replica.policy.wake("shop")
    replica.complete_claim(claim)
    assert replica.pauses_s() == [0.0]


def test_notify_or_poll_for_an_unknown_destination_schedules_no_claim() -> None:
    replica = idle_replica()
    replica.policy.wake("unknown")
    replica.scout("unknown")
    assert (replica.policy.next_claim_in_s(), replica.woken) == (math.inf, {})


def test_idle_destination_gets_no_claim_until_a_poll_finds_a_job() -> None:
    replica = idle_replica(SHOP, MAIL)
    replica.policy.on_polled([], next_due_s=math.inf, took_s=0.0)
    assert list(replica.policy.due_claims()) == []
    replica.scout()
    assert replica.woken == {"claim": 1}
    assert names(replica.plan()) == ["shop"]


def test_poll_does_not_wake_a_destination_whose_last_claim_filled_its_capacity() -> None:
    replica = Replica()
    replica.claim(found=8)
    replica.scout()
    assert (replica.policy.next_claim_in_s(), replica.more) == (replica.poll_s, {"shop": True})


def test_destination_without_free_capacity_gets_no_claim() -> None:
    replica = Replica(free=0)
    assert list(replica.policy.due_claims()) == []
    replica.scout()
    assert replica.policy.next_claim_in_s() == replica.poll_s


@pytest.mark.parametrize(("left", "limit"), [(0, "total"), (None, None)], ids=["at the limit", "another one claims"])
def test_claim_is_retried_within_50_ms_while_peers_use_up_max_in_flight_total(
    left: int | None, limit: str | None
) -> None:
    replica = Replica([LIMITED])
    replica.claim(left={"shop": left})
    assert 0.0 < replica.policy.next_claim_in_s() <= 0.05
    assert replica.limits == {"shop": limit}


# Which destinations to claim for


def test_claim_covers_at_most_50_destinations_with_woken_destinations_first() -> None:
    replica = Replica([replace(SHOP, name=f"{number:03}") for number in range(120)], is_listening=False)
    claimed = []
    for _ in range(3):
        claim = replica.plan()
        claimed.append(names(claim))
        replica.complete_claim(claim)
    assert [len(each) for each in claimed] == [50, 50, 20]
    assert [name for each in claimed for name in each] == list(replica.served)
    for name in replica.served:
        replica.policy.wake(name)
    for _ in range(3):
        replica.complete_claim(replica.plan())
    replica.now_s += 1.0
    replica.policy.wake("119")
    assert names(replica.plan())[0] == "119"


def test_destinations_with_max_in_flight_total_get_a_separate_claim() -> None:
    claims = Replica([LIMITED, MAIL]).policy.due_claims()
    assert [(names(each), each.fleet_limits) for each in claims] == [(["mail"], {}), (["shop"], {"shop": 2})]


def test_function_calls_per_claim_iteration_do_not_grow_with_idle_destinations() -> None:
    def step_calls(number: int) -> int:
        policy = idle_replica(*(replace(SHOP, name=f"d{n}") for n in range(number))).policy
        assert (list(policy.due_claims()), policy.next_claim_in_s()) == ([], math.inf)
        return count_calls(lambda: (list(policy.due_claims()), policy.next_claim_in_s()))

    assert step_calls(2_000) < 2 * step_calls(10)


@pytest.mark.timed
def test_cpu_time_per_claim_iteration_barely_grows_with_idle_destinations() -> None:
    def step_s(number: int) -> float:
        policy = idle_replica(*(replace(SHOP, name=f"d{n}") for n in range(number))).policy
        tries = []
        for _ in range(5):
            began_s = time.process_time()
            for _ in range(200):
                assert (list(policy.due_claims()), policy.next_claim_in_s()) == ([], math.inf)
            tries.append(time.process_time() - began_s)
        return min(tries)

    assert step_s(2_000) < 10 * step_s(10)


# Configuration changes


def test_adding_a_destination_triggers_a_claim_only_for_that_destination() -> None:
    replica = idle_replica()
    replica.served.replace([replace(SHOP, max_in_flight=3), MAIL])
    assert replica.woken == {"claim": 1}
    assert names(replica.plan()) == ["mail"]


def test_removed_destination_gets_no_more_claims() -> None:
    replica = Replica()
    claim = replica.plan()
    replica.served.replace([])
    replica.complete_claim(claim, found=8)
    assert (replica.policy.next_claim_in_s(), replica.more) == (math.inf, {})


def test_destination_removed_between_two_due_claims_is_left_out_of_the_second() -> None:
    replica = Replica([LIMITED, MAIL])
    claims = replica.policy.due_claims()
    first = next(claims)
    replica.served.replace([MAIL])
    replica.complete_claim(first)
    assert list(claims) == []


@pytest.mark.parametrize(("free", "kind"), [(8, BatchClaim), (64, FastClaim)])
def test_destination_removed_and_added_again_during_a_claim_gets_a_new_claim(free: int, kind: type) -> None:
    replica = idle_replica(free=free)
    replica.policy.wake("shop")
    claim = replica.plan()
    assert isinstance(claim, kind)
    replica.served.replace([])
    replica.served.replace([SHOP])
    replica.complete_claim(claim)
    assert names(replica.plan()) == ["shop"]


def test_new_max_in_flight_total_applies_to_the_next_claim() -> None:
    replica = idle_replica()
    replica.served.replace([LIMITED])
    assert replica.claim().fleet_limits == {"shop": 2}


# How many jobs to claim


def test_first_claim_for_an_idle_destination_is_a_fast_claim() -> None:
    replica = idle_replica()
    claim = replica.claim(found=1)
    assert isinstance(claim, FastClaim)
    assert claim.batch_size == 32
    assert replica.policy.next_claim_in_s() == math.inf


def test_fast_claim_follows_a_batch_claim_only_if_that_started_every_due_job() -> None:
    replica = idle_replica()
    replica.claim(found=1, rows=2)
    kinds = [type(replica.claim(found=1, rows=rows)) for rows in (2, 1, 1)]
    assert kinds == [BatchClaim, BatchClaim, FastClaim]


def test_fan_out_gets_one_fast_claim_and_only_the_destination_with_more_jobs_claims_again() -> None:
    replica = idle_replica(SHOP, MAIL)
    replica.policy.wake("shop")
    replica.policy.wake("mail")
    claim = replica.plan()
    assert isinstance(claim, FastClaim)
    assert names(claim) == ["shop", "mail"]
    replica.complete_claim(claim, found=32, rows=33)
    claim = replica.plan()
    assert isinstance(claim, BatchClaim)
    assert names(claim) == ["shop"]


def test_batch_claim_follows_a_fast_claim_that_leaves_due_jobs() -> None:
    replica = idle_replica()
    replica.claim(found=4, rows=5)
    assert isinstance(replica.plan(), BatchClaim)


def test_batch_claim_follows_a_failed_fast_claim() -> None:
    replica = idle_replica()
    replica.policy.wake("shop")
    assert [type(replica.plan()), type(replica.plan())] == [FastClaim, BatchClaim]


def test_fast_claim_clears_the_backlog_flag_set_while_retry_slots_were_full() -> None:
    replica = idle_replica()
    replica.retries_free = 0
    replica.claim()
    assert replica.more["shop"]
    replica.retries_free = 64
    assert isinstance(replica.claim(found=1), FastClaim)
    assert not replica.more["shop"]


# Where a claim starts to scan


def test_lowest_priority_jobs_are_not_starved_when_two_destinations_alternate_claims() -> None:
    """Each destination must count its own claims, because every eighth claim favors the lower priorities.

    With a shared counter, one of two alternating destinations would never get the eighth claim.
    """
    replica, least_urgent_first = idle_replica(SHOP, MAIL, free=1), []
    for name in ("shop", "mail") * 8:
        replica.policy.wake(name)
        claim = replica.plan()
        first = next(each.priority for each in claim.ranges if each.priority in {0, 3} and not each.retries)
        scanned = [ScannedRange(name, priority, 1, Cursor(NOW, 7)) for priority in (0, 3)]
        replica.policy.on_batch_claim(claim, ClaimResult([replace(job, destination=name) for job in jobs(1)], scanned))
        if first == 3:
            least_urgent_first.append(name)
    assert least_urgent_first == ["shop", "mail"]


def test_high_database_latency_does_not_make_claims_skip_the_start_of_the_index() -> None:
    replica = Replica()
    replica.policy.on_polled([], next_due_s=math.inf, took_s=0.5)
    replica.claim(found=1, took_s=0.5)
    assert start(replica.claim()) == START


def test_poll_moves_the_claim_start_position_back_while_vacuum_is_blocked() -> None:
    replica = Replica(unremovable_rows=10_000)
    replica.claim(found=1)
    assert start(replica.claim()) == Cursor(NOW - timedelta(seconds=0.1))
    replica.scout(before=LATE)
    assert start(replica.claim()) == LATE


def test_claim_for_an_idle_destination_starts_2_s_before_the_last_row_if_vacuum_is_blocked() -> None:
    replica = idle_replica(free=8)
    replica.unremovable_rows = 10_000
    replica.claim(found=1)
    replica.free = 64
    assert start(replica.claim()) == Cursor(NOW - timedelta(seconds=2))


@pytest.mark.parametrize(("unremovable_rows", "every_s"), [(50_000, 2), (450_000, 10), (10**8, 30)])
def test_without_polls_full_index_rescans_get_rarer_as_dead_tuples_accumulate(
    unremovable_rows: int, every_s: int
) -> None:
    replica = Replica(unremovable_rows=unremovable_rows)
    restarts = [second for second in range(61) if start(replica.claim(found=1, took_s=1.0)) == START]
    assert restarts == list(range(0, 61, every_s))


@pytest.mark.parametrize(("unremovable_rows", "pauses_s"), [(0, []), (50_000, [2.0])])
def test_endpoint_gets_a_rescan_if_its_last_claim_skipped_dead_tuples(
    unremovable_rows: int, pauses_s: list[float]
) -> None:
    replica = Replica(unremovable_rows=unremovable_rows, repeats_claims=False)
    replica.claim(found=1)
    replica.claim()
    assert replica.pauses_s() == pauses_s


def test_only_claims_for_a_backlog_skip_the_index_start_if_the_dead_tuple_count_is_unknown() -> None:
    replica = Replica(unremovable_rows=None)
    replica.announce()
    assert [start(replica.claim(found)) == START for found in (8, 8, 8, 1)] == [True, True, False, False]
    assert start(replica.plan()) == START


def test_claims_do_not_rescan_the_whole_index_while_polls_resume_from_a_saved_position() -> None:
    replica = Replica(unremovable_rows=10_000)
    replica.claim(found=1, took_s=60.0)
    replica.policy.on_polled([], next_due_s=math.inf, took_s=0.0, used_watermark=True)
    assert start(replica.claim()) != START


def test_backlog_is_rescanned_from_the_start_after_1_s_without_a_poll_result() -> None:
    replica = Replica()
    replica.claim(found=8)
    replica.scout(before=LATE)
    assert [start(replica.claim(found=8, took_s=1 / 16)) for _ in range(17)] == [*[LATE] * 16, START]


@pytest.mark.parametrize(("pause_s", "after"), [(0.05, LATE), (1.0, START)])
def test_claims_for_a_backlog_start_where_the_poll_found_a_job_only_if_claims_are_frequent(
    pause_s: float, after: Cursor
) -> None:
    replica = Replica()
    replica.claim(found=8)
    replica.scout(before=LATE)
    replica.now_s += pause_s
    assert start(replica.claim(found=8)) == after


# Destinations that are waiting for a connection slot


def test_destination_waiting_for_a_slot_gets_no_claim_until_it_is_woken() -> None:
    replica = Replica(free=0, in_line={"shop"})
    assert (list(replica.policy.due_claims()), replica.policy.next_claim_in_s()) == ([], math.inf)
    replica.free = 1
    replica.policy.wake("shop")
    assert names(replica.plan()) == ["shop"]


def test_polls_wake_a_destination_waiting_for_a_slot_only_once_per_minute() -> None:
    replica, turns = Replica(free=0, in_line={"shop"}), []
    for second in range(100):
        assert list(replica.policy.due_claims()) == []
        replica.scout()
        turns += [second] if replica.policy.next_claim_in_s() == 0 else []
        replica.now_s += 1
    assert turns == [0, 61]


@pytest.mark.parametrize(("waiting", "known"), [(100, 0), (101, 101)])
def test_polls_skip_known_backlogs_only_if_over_100_destinations_are_waiting_for_a_slot(
    waiting: int, known: int
) -> None:
    in_line = {f"shop-{number}" for number in range(waiting)}
    replica = Replica([replace(SHOP, name=name) for name in in_line], free=0, in_line=in_line)
    assert (list(replica.policy.due_claims()), replica.policy.known_backlogs()) == ([], [])
    for name in in_line:
        replica.scout(name)
    assert (list(replica.policy.due_claims()), len(replica.policy.known_backlogs())) == ([], known)


def test_woken_destination_does_not_wait_for_the_startup_claims_of_the_others() -> None:
    replica = Replica([replace(SHOP, name=f"shop-{number}") for number in range(1_000)])
    replica.policy.wake("shop-999")
    assert "shop-999" in names(replica.plan())


def test_constantly_woken_destinations_do_not_starve_other_destinations() -> None:
    replica, served = Replica([replace(SHOP, name=f"shop-{number}") for number in range(200)]), set()
    for _ in range(8):
        claim = replica.plan()
        replica.complete_claim(claim)
        served.update(names(claim))
        for name in names(claim):
            replica.policy.wake(name)
    assert len(served) == 200
