"""When the policy claims, for which destinations, how many jobs, and from where. The tests state the results."""

import math
import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from relay.engine.claim.policy import BatchClaim, FastClaim
from relay.model.claim import START, ClaimResult, Cursor, FirstDue, ScannedRange
from relay.model.delivery import Job
from relay.model.destination import Destination
from tests.support.engine.policy import MAIL, MIB, SHOP, PolicyHarness
from tests.support.profiling import count_calls

NOW = datetime(2026, 1, 1, tzinfo=UTC)
LATE = Cursor(NOW - timedelta(minutes=1), 3)
LIMITED = replace(SHOP, max_in_flight_total=2)


def jobs(number: int, size: int = 2) -> list[Job]:
    """First attempts for `shop`, with payloads of this size."""
    return [Job(n, "shop", "t", None, f"key-{n}", "x/y", bytes(size), {}, attempts=1, claims=1) for n in range(number)]


def names(claim: BatchClaim) -> list[str]:
    return [turn.name for turn in claim.candidates]


def start(claim: BatchClaim) -> Cursor:
    """Where a claim starts to read the first attempts of priority 1."""
    [after] = [each.after for each in claim.ranges if each.priority == 1 and not each.retries]
    return after


class Replica(PolicyHarness):
    """Gives the policy the results that the test states."""

    def plan(self) -> FastClaim | BatchClaim:
        """The one claim that is due."""
        [claim] = self.policy.due_claims()
        return claim

    def answer(self, claim, found: int = 0, *, rows: int | None = None, size: int = 2, left=None) -> None:
        """Ends a claim that started `found` jobs of `shop`, and read as many rows unless `rows` says otherwise."""
        rows = found if rows is None else rows
        if isinstance(claim, FastClaim):
            self.policy.on_fast_claim(claim, jobs(found, size), has_more=rows > found)
        else:
            scanned = [ScannedRange("shop", 1, rows, Cursor(NOW, 7))] if rows else []
            self.policy.on_batch_claim(claim, ClaimResult(jobs(found, size), scanned, left or {}))

    def claim(self, found: int = 0, *, took_s: float = 0.0, **result) -> FastClaim | BatchClaim:
        """Wakes `shop`, and ends the claim that follows."""
        self.policy.wake("shop")
        claim = self.plan()
        self.now_s += took_s
        self.answer(claim, found, **result)
        return claim

    def pauses_s(self) -> list[float]:
        """The pauses between claims that find nothing, until no claim is planned any more."""
        pauses_s = []
        while (pause_s := self.policy.next_claim_in_s()) < math.inf:
            pauses_s.append(pause_s)
            assert len(pauses_s) < 100
            self.now_s += pause_s
            self.answer(self.plan())
        return pauses_s

    def scout(self, name: str = "shop", before: Cursor = START) -> None:
        """Reports a due first attempt of priority 1."""
        self.policy.on_polled([FirstDue(name, 1, retries=False, before=before)], next_due_s=math.inf, took_s=0.0)


def resting(*destinations: Destination, free: int = 64) -> Replica:
    """An idle replica that has no claim planned."""
    replica = Replica(destinations or (SHOP,), free=free)
    replica.announce()
    while replica.policy.next_claim_in_s() < math.inf:
        replica.answer(replica.plan())
    return replica


def about(*seconds: float) -> list[object]:
    """These pauses with their jitter."""
    return [pytest.approx(each, rel=0.101) for each in seconds]


# When


def test_the_pause_doubles_up_to_poll_s_while_claims_find_nothing() -> None:
    replica = Replica(is_listening=False)
    replica.announce()
    replica.claim()
    assert replica.pauses_s() == about(0.01, 0.02, 0.04, 0.08, 0.16, 0.32, 0.64, 1.0)


def test_without_notifies_the_poller_takes_over_after_50_ms() -> None:
    replica = Replica()
    replica.claim(found=1)
    assert replica.pauses_s() == about(0.005, 0.01, 0.02, 0.04, 0.05)


def test_a_wake_up_shortens_the_pause_again() -> None:
    replica = Replica()
    replica.claim()
    replica.pauses_s()
    replica.claim()
    assert [replica.policy.next_claim_in_s()] == about(0.01)
    assert replica.woken == {"claim": 2}


def test_announced_jobs_need_no_second_claim() -> None:
    replica = Replica()
    replica.announce()
    replica.claim(found=1)
    assert replica.policy.next_claim_in_s() == math.inf


def test_claims_go_on_just_after_the_flag_was_raised() -> None:
    replica = Replica()
    replica.flag.on_written(idle=True)
    replica.claim(found=1)
    assert [replica.policy.next_claim_in_s()] == about(0.005)


def test_claims_go_on_as_soon_as_the_flag_is_being_lowered() -> None:
    replica = resting()
    replica.flag.begin_clear()
    replica.claim(found=1)
    assert replica.policy.next_claim_in_s() < math.inf


def test_the_poller_stays_quick_while_claims_find_unannounced_jobs() -> None:
    replica = Replica()
    for _ in range(8):
        replica.claim(found=1)
        assert [replica.policy.on_polled([], next_due_s=math.inf, took_s=0.0)] == about(0.05)


def test_claims_go_on_while_they_leave_a_due_row() -> None:
    replica = Replica()
    replica.announce()
    replica.claim(found=0, rows=1)
    assert [replica.policy.next_claim_in_s()] == about(0.01)


@pytest.mark.parametrize(("free", "kind"), [(8, BatchClaim), (64, FastClaim)])
def test_a_notify_during_a_claim_causes_another_at_once(free: int, kind: type) -> None:
    """The claim may have begun before the commit of the job."""
    replica = resting(free=free)
    replica.policy.wake("shop")
    claim = replica.plan()
    assert isinstance(claim, kind)
    replica.policy.wake("shop")
    replica.answer(claim)
    assert replica.pauses_s() == [0.0]


def test_a_destination_that_is_not_served_wakes_nothing() -> None:
    replica = resting()
    replica.policy.wake("unknown")
    replica.scout("unknown")
    assert (replica.policy.next_claim_in_s(), replica.woken) == (math.inf, {})


def test_claims_stop_until_the_poller_finds_a_job() -> None:
    replica = resting(SHOP, MAIL)
    replica.policy.on_polled([], next_due_s=math.inf, took_s=0.0)
    assert list(replica.policy.due_claims()) == []
    replica.scout()
    assert replica.woken == {"claim": 1}
    assert names(replica.plan()) == ["shop"]


def test_the_poller_wakes_no_destination_whose_claim_used_up_the_capacity() -> None:
    replica = Replica()
    replica.claim(found=8)
    replica.scout()
    assert (replica.policy.next_claim_in_s(), replica.more) == (replica.poll_s, {"shop": True})


def test_a_destination_without_free_capacity_gets_no_claim() -> None:
    replica = Replica(free=0)
    assert list(replica.policy.due_claims()) == []
    replica.scout()
    assert replica.policy.next_claim_in_s() == replica.poll_s


@pytest.mark.parametrize(("left", "limit"), [(0, "total"), (None, None)], ids=["at the limit", "another one claims"])
def test_a_claim_follows_soon_while_others_use_the_limit_of_the_fleet(left: int | None, limit: str | None) -> None:
    replica = Replica([LIMITED])
    replica.claim(left={"shop": left})
    assert 0.0 < replica.policy.next_claim_in_s() <= 0.05
    assert replica.limits == {"shop": limit}


# For which destinations


def test_a_claim_takes_fifty_destinations_and_woken_ones_first() -> None:
    replica = Replica([replace(SHOP, name=f"{number:03}") for number in range(120)], is_listening=False)
    claimed = []
    for _ in range(3):
        claim = replica.plan()
        claimed.append(names(claim))
        replica.answer(claim)
    assert [len(each) for each in claimed] == [50, 50, 20]
    assert [name for each in claimed for name in each] == list(replica.served)
    for name in replica.served:
        replica.policy.wake(name)
    for _ in range(3):
        replica.answer(replica.plan())
    replica.now_s += 1.0
    replica.policy.wake("119")
    assert names(replica.plan())[0] == "119"


def test_destinations_with_a_limit_of_the_fleet_get_a_claim_of_their_own() -> None:
    claims = Replica([LIMITED, MAIL]).policy.due_claims()
    assert [(names(each), each.fleet_limits) for each in claims] == [(["mail"], {}), (["shop"], {"shop": 2})]


def test_dormant_destinations_add_no_call_to_a_step() -> None:
    def step_calls(number: int) -> int:
        policy = resting(*(replace(SHOP, name=f"d{n}") for n in range(number))).policy
        assert (list(policy.due_claims()), policy.next_claim_in_s()) == ([], math.inf)
        return count_calls(lambda: (list(policy.due_claims()), policy.next_claim_in_s()))

    assert step_calls(2_000) < 2 * step_calls(10)


@pytest.mark.timed
def test_dormant_destinations_cost_a_step_nothing() -> None:
    def step_s(number: int) -> float:
        policy = resting(*(replace(SHOP, name=f"d{n}") for n in range(number))).policy
        tries = []
        for _ in range(5):
            began_s = time.process_time()
            for _ in range(200):
                assert (list(policy.due_claims()), policy.next_claim_in_s()) == ([], math.inf)
            tries.append(time.process_time() - began_s)
        return min(tries)

    assert step_s(2_000) < 10 * step_s(10)


# A changed configuration


def test_a_new_destination_is_claimed_for_at_once_and_the_others_stay_dormant() -> None:
    replica = resting()
    replica.served.replace([replace(SHOP, max_in_flight=3), MAIL])
    assert replica.woken == {"claim": 1}
    assert names(replica.plan()) == ["mail"]


def test_a_removed_destination_gets_no_more_claims() -> None:
    replica = Replica()
    claim = replica.plan()
    replica.served.replace([])
    replica.answer(claim, found=8)
    assert (replica.policy.next_claim_in_s(), replica.more) == (math.inf, {})


def test_a_destination_removed_during_the_first_claim_is_left_out_of_the_second() -> None:
    replica = Replica([LIMITED, MAIL])
    claims = replica.policy.due_claims()
    first = next(claims)
    replica.served.replace([MAIL])
    replica.answer(first)
    assert list(claims) == []


@pytest.mark.parametrize(("free", "kind"), [(8, BatchClaim), (64, FastClaim)])
def test_a_destination_put_back_during_a_claim_is_claimed_for(free: int, kind: type) -> None:
    replica = resting(free=free)
    replica.policy.wake("shop")
    claim = replica.plan()
    assert isinstance(claim, kind)
    replica.served.replace([])
    replica.served.replace([SHOP])
    replica.answer(claim)
    assert names(replica.plan()) == ["shop"]


def test_the_next_claim_has_a_new_limit_of_the_fleet() -> None:
    replica = resting()
    replica.served.replace([LIMITED])
    assert replica.claim().fleet_limits == {"shop": 2}


# How many jobs


def test_a_claim_takes_half_of_the_payload_budget_in_equal_shares() -> None:
    claim = Replica([SHOP, MAIL], budget_bytes=8 * MIB).plan()
    assert (claim.payload_shares, claim.payload_bytes) == ({"shop": 2 * MIB, "mail": 2 * MIB}, 4 * MIB)


def test_a_claim_that_uses_up_its_share_reports_the_payload_limit() -> None:
    replica = Replica(budget_bytes=4 * MIB)
    replica.claim(found=2, rows=3, size=900_000)
    assert (replica.more, replica.limits) == ({"shop": True}, {"shop": "payload"})


def test_a_small_share_is_no_limit_for_a_claim_that_starts_all_due_jobs() -> None:
    replica = Replica(budget_bytes=2 * MIB)
    replica.claim(found=2)
    assert (replica.more, replica.limits) == ({"shop": False}, {"shop": None})


def test_a_destination_that_uses_up_the_budget_delays_no_other() -> None:
    replica = Replica([SHOP, MAIL], budget_bytes=4 * MIB, held={"shop": 4 * MIB})
    assert replica.plan().payload_shares == {"mail": MIB}
    assert replica.limits == {"shop": "payload"}


def test_the_first_claim_of_a_dormant_destination_is_a_short_one() -> None:
    replica = resting()
    claim = replica.claim(found=1)
    assert isinstance(claim, FastClaim)
    assert claim.batch_size == 4
    assert replica.policy.next_claim_in_s() == math.inf


def test_a_long_claim_follows_a_short_one_that_leaves_due_jobs() -> None:
    replica = resting()
    replica.claim(found=4, rows=5)
    assert isinstance(replica.plan(), BatchClaim)


def test_a_long_claim_follows_a_short_one_that_fails() -> None:
    replica = resting()
    replica.policy.wake("shop")
    assert [type(replica.plan()), type(replica.plan())] == [FastClaim, BatchClaim]


def test_a_short_claim_ends_the_backlog_of_retries() -> None:
    replica = resting()
    replica.retries_free = 0
    replica.claim()
    assert replica.more["shop"]
    replica.retries_free = 64
    assert isinstance(replica.claim(found=1), FastClaim)
    assert not replica.more["shop"]


# From where


def test_no_destination_starves_its_least_urgent_jobs() -> None:
    """Fails if turns are counted for all destinations together: of two claimed in turn, one never has its eighth."""
    replica, least_urgent_first = resting(SHOP, MAIL, free=1), []
    for name in ("shop", "mail") * 8:
        replica.policy.wake(name)
        claim = replica.plan()
        first = next(each.priority for each in claim.ranges if each.priority in {0, 3} and not each.retries)
        scanned = [ScannedRange(name, priority, 1, Cursor(NOW, 7)) for priority in (0, 3)]
        replica.policy.on_batch_claim(claim, ClaimResult([replace(job, destination=name) for job in jobs(1)], scanned))
        if first == 3:
            least_urgent_first.append(name)
    assert least_urgent_first == ["shop", "mail"]


def test_claims_at_a_distant_database_start_at_the_front() -> None:
    replica = Replica()
    replica.policy.on_polled([], next_due_s=math.inf, took_s=0.5)
    replica.claim(found=1, took_s=0.5)
    assert start(replica.claim()) == START


def test_while_vacuum_is_held_back_the_poller_moves_the_start_back() -> None:
    replica = Replica(unremovable_rows=10_000)
    replica.claim(found=1)
    assert start(replica.claim()) == Cursor(NOW - timedelta(seconds=0.1))
    replica.scout(before=LATE)
    assert start(replica.claim()) == LATE


def test_while_vacuum_is_held_back_claims_of_a_dormant_destination_are_long_and_start_2_s_early() -> None:
    replica = resting(free=8)
    replica.unremovable_rows = 10_000
    replica.claim(found=1)
    replica.free = 64
    assert start(replica.claim()) == Cursor(NOW - timedelta(seconds=2))


@pytest.mark.parametrize(("unremovable_rows", "every_s"), [(50_000, 2), (450_000, 10), (10**8, 30)])
def test_without_polls_claims_restart_less_often_the_more_rows_are_dead(unremovable_rows: int, every_s: int) -> None:
    replica = Replica(unremovable_rows=unremovable_rows)
    restarts = [second for second in range(61) if start(replica.claim(found=1, took_s=1.0)) == START]
    assert restarts == list(range(0, 61, every_s))


@pytest.mark.parametrize(("unremovable_rows", "pauses_s"), [(0, []), (50_000, [2.0])])
def test_an_endpoint_whose_last_claim_skipped_rows_gets_one_more(unremovable_rows: int, pauses_s: list[float]) -> None:
    replica = Replica(unremovable_rows=unremovable_rows, repeats_claims=False)
    replica.claim(found=1)
    replica.claim()
    assert replica.pauses_s() == pauses_s


def test_before_the_first_sample_only_the_claims_of_a_backlog_skip_rows() -> None:
    replica = Replica(unremovable_rows=None)
    replica.announce()
    assert [start(replica.claim(found)) == START for found in (8, 8, 8, 1)] == [True, True, False, False]
    assert start(replica.plan()) == START


def test_claims_do_not_restart_while_the_poller_uses_marks() -> None:
    replica = Replica(unremovable_rows=10_000)
    replica.claim(found=1, took_s=60.0)
    replica.policy.on_polled([], next_due_s=math.inf, took_s=0.0, used_watermark=True)
    assert start(replica.claim()) != START


def test_a_backlog_that_polls_leave_out_is_read_from_its_start_after_a_second() -> None:
    replica = Replica()
    replica.claim(found=8)
    replica.scout(before=LATE)
    assert [start(replica.claim(found=8, took_s=1 / 16)) for _ in range(17)] == [*[LATE] * 16, START]


@pytest.mark.parametrize(("pause_s", "after"), [(0.05, LATE), (1.0, START)])
def test_only_frequent_claims_from_a_backlog_start_at_the_pollers_row(pause_s: float, after: Cursor) -> None:
    replica = Replica()
    replica.claim(found=8)
    replica.scout(before=LATE)
    replica.now_s += pause_s
    assert start(replica.claim(found=8)) == after


# Destinations in line


def test_a_parked_destination_gets_no_turns_until_it_is_woken() -> None:
    replica = Replica(free=0, in_line={"shop"})
    assert (list(replica.policy.due_claims()), replica.policy.next_claim_in_s()) == ([], math.inf)
    replica.free = 1
    replica.policy.wake("shop")
    assert names(replica.plan()) == ["shop"]


def test_the_poller_gives_a_parked_destination_a_turn_at_first_and_then_once_a_minute() -> None:
    replica, turns = Replica(free=0, in_line={"shop"}), []
    for second in range(100):
        assert list(replica.policy.due_claims()) == []
        replica.scout()
        turns += [second] if replica.policy.next_claim_in_s() == 0 else []
        replica.now_s += 1
    assert turns == [0, 61]


@pytest.mark.parametrize(("parked", "known"), [(100, 0), (101, 101)])
def test_many_parked_backlogs_are_known_once_the_poller_has_reported_them(parked: int, known: int) -> None:
    in_line = {f"shop-{number}" for number in range(parked)}
    replica = Replica([replace(SHOP, name=name) for name in in_line], free=0, in_line=in_line)
    assert (list(replica.policy.due_claims()), replica.policy.known_backlogs()) == ([], [])
    for name in in_line:
        replica.scout(name)
    assert (list(replica.policy.due_claims()), len(replica.policy.known_backlogs())) == ([], known)


def test_a_new_job_does_not_wait_for_the_first_claims_of_all_destinations() -> None:
    replica = Replica([replace(SHOP, name=f"shop-{number}") for number in range(1_000)])
    replica.policy.wake("shop-999")
    assert "shop-999" in names(replica.plan())


def test_destinations_that_are_always_woken_leave_turns_to_the_others() -> None:
    replica, served = Replica([replace(SHOP, name=f"shop-{number}") for number in range(200)]), set()
    for _ in range(8):
        claim = replica.plan()
        replica.answer(claim)
        served.update(names(claim))
        for name in names(claim):
            replica.policy.wake(name)
    assert len(served) == 200
