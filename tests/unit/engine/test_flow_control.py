import math

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from relay.engine.deliver.signal import signal
from relay.engine.flow.fleet_rate_limit import NO_SHARE, Share
from relay.engine.flow.flow_control import FAILURES_TO_OPEN, FIRST_OPEN_S, LONGEST_OPEN_S, FlowControl
from relay.model.delivery import Answer, ErrorClass, Fault
from relay.model.signal import Signal


def take(flow: FlowControl, jobs: int, now_s: float, *, retry: bool = False) -> None:
    for _ in range(jobs):
        flow.take(now_s, retry=retry)


def attempt(flow: FlowControl, outcome: Signal, now_s: float = 0.0, retry_after_s: float | None = None) -> None:
    flow.take(now_s)
    flow.finish(outcome, now_s, 0.0, retry_after_s)


def opened(max_in_flight: int = 64) -> FlowControl:
    """Flow control whose breaker opened at 0 s, for 1 s."""
    flow = FlowControl(max_in_flight)
    for _ in range(FAILURES_TO_OPEN):
        attempt(flow, "failure")
    return flow


def test_in_state_closed_every_unused_slot_is_free() -> None:
    flow = FlowControl(64)
    assert (flow.state(0), flow.free(0), flow.next_change_s(0)) == ("closed", 64, 0)
    take(flow, 60, 0)
    assert flow.free(0) == 4
    take(flow, 4, 0)
    assert (flow.free(0), flow.next_change_s(0)) == (0, None)


def test_ending_a_wait_allows_one_probe_at_once() -> None:
    flow = opened()
    flow.end_wait(0.5)
    assert (flow.state(0.5), flow.free(0.5)) == ("half_open", 1)
    attempt(flow, "success", 0.5)
    flow.end_wait(0.6)
    assert flow.state(0.6) == "closed"


def test_a_finished_job_frees_a_slot_for_the_next() -> None:
    flow = FlowControl(2)
    take(flow, 2, 0)
    flow.finish("success", 0, 0.0)
    flow.take(0)
    assert (flow.in_flight, flow.free(0)) == (2, 0)


def test_a_free_slot_without_a_token_waits_for_the_rate_limit() -> None:
    flow = FlowControl(2, rate_per_s=1.0)
    assert not flow.lacks_tokens(0.0)
    flow.take(0.0)
    assert flow.lacks_tokens(0.0)
    assert not flow.lacks_tokens(1.0)
    flow.take(1.0)
    assert not flow.lacks_tokens(1.0), "both slots are in use"


def test_no_more_than_max_in_flight_slots_can_be_taken() -> None:
    flow = FlowControl(4)
    take(flow, 4, 0)
    with pytest.raises(ValueError, match="cannot take a slot: 4 of 4 jobs are in flight"):
        flow.take(0)
    assert flow.in_flight == 4


def test_only_a_job_in_flight_can_be_finished_or_released() -> None:
    flow = FlowControl(4)
    flow.take(0, retry=True)
    with pytest.raises(ValueError, match="cannot free a slot: no first attempt is in flight"):
        flow.finish("success", 0, 0.0)
    assert flow.in_flight == 1
    flow.release(retry=True)
    with pytest.raises(ValueError, match="cannot free a slot: no retry is in flight"):
        flow.release(retry=True)
    assert flow.in_flight == 0


def test_ten_failures_in_a_row_open_the_breaker() -> None:
    flow = opened()
    assert (flow.state(0.999), flow.free(0.999)) == ("open", 0)
    assert flow.next_change_s(0.25) == 0.75


def test_one_success_among_failures_keeps_the_breaker_closed() -> None:
    flow = FlowControl(64)
    for i in range(10 * FAILURES_TO_OPEN):
        attempt(flow, "success" if i % FAILURES_TO_OPEN == 0 else "failure")
    assert flow.state(0) == "closed"


def test_neutral_outcomes_do_not_interrupt_a_row_of_failures() -> None:
    flow = FlowControl(64)
    for _ in range(FAILURES_TO_OPEN):
        assert flow.state(0) == "closed"
        attempt(flow, "neutral")
        attempt(flow, "failure")
    assert flow.state(0) == "open"


def test_a_half_open_breaker_allows_exactly_one_probe() -> None:
    flow = opened()
    assert (flow.state(1), flow.free(1), flow.next_change_s(1)) == ("half_open", 1, 0)
    flow.take(1)
    assert (flow.state(1), flow.free(1), flow.next_change_s(1)) == ("half_open", 0, None)


def test_the_probe_waits_until_older_attempts_have_ended() -> None:
    flow = FlowControl(64)
    take(flow, FAILURES_TO_OPEN + 2, 0)
    for _ in range(FAILURES_TO_OPEN):
        flow.finish("failure", 0, 0.0)
    assert (flow.state(1), flow.free(1)) == ("half_open", 0)
    flow.finish("failure", 1, 0.0)
    flow.finish("success", 1, 0.0)
    assert (flow.state(1), flow.free(1)) == ("half_open", 1)


def test_the_slot_of_a_failure_waits_for_the_next_answer_or_for_the_last_attempt() -> None:
    flow = FlowControl(4)
    take(flow, 4, 0)
    free = []
    for outcome in ("failure", "success", "failure", "failure"):
        flow.finish(outcome, 0, 0.0)
        free.append(flow.free(0))
    assert free == [0, 2, 2, 4]


def test_the_probe_follows_without_a_wait_if_an_older_attempt_succeeds() -> None:
    flow = FlowControl(64)
    take(flow, FAILURES_TO_OPEN + 1, 0)
    for _ in range(FAILURES_TO_OPEN):
        flow.finish("failure", 0, 0.0)
    flow.finish("success", 0.1, 0.0)
    assert (flow.state(0.1), flow.free(0.1)) == ("half_open", 1)
    attempt(flow, "failure", 0.1)
    assert flow.wait_s(0.1) == pytest.approx(FIRST_OPEN_S)


def test_an_older_attempt_that_succeeds_does_not_end_a_retry_after() -> None:
    flow = FlowControl(64)
    take(flow, FAILURES_TO_OPEN + 1, 0)
    for _ in range(FAILURES_TO_OPEN - 1):
        flow.finish("failure", 0, 0.0)
    flow.finish("failure", 0, 0.0, 0.5)
    flow.finish("success", 0.1, 0.0)
    assert (flow.free(0.4), flow.free(0.5)) == (0, 1)


def test_after_a_successful_probe_each_success_widens_the_window() -> None:
    flow = opened(max_in_flight=6)
    free = []
    for _ in range(6):
        attempt(flow, "success", 1)
        free.append(flow.free(1))
    assert free == [2, 3, 4, 5, 6, 6]


def test_each_failed_probe_doubles_the_open_time_up_to_60_s() -> None:
    flow, now_s, waits = opened(), 0.0, []
    for _ in range(9):
        wait_s = flow.next_change_s(now_s)
        assert wait_s is not None
        waits.append(wait_s)
        now_s += wait_s
        attempt(flow, "failure", now_s)
    assert waits == [1, 2, 4, 8, 16, 32, 60, 60, 60]


def test_a_success_resets_the_open_time() -> None:
    flow = opened()
    attempt(flow, "failure", 1)
    attempt(flow, "success", 3)
    for _ in range(FAILURES_TO_OPEN):
        attempt(flow, "failure", 3)
    assert flow.next_change_s(3) == 1


def test_a_released_or_neutral_probe_is_followed_by_another() -> None:
    flow = opened()
    flow.take(1)
    flow.release()
    assert (flow.state(1), flow.free(1)) == ("half_open", 1)
    attempt(flow, "neutral", 1)
    assert (flow.state(1), flow.free(1)) == ("half_open", 1)
    attempt(flow, "success", 1)
    assert flow.state(1) == "closed"


def test_older_attempts_that_fail_do_not_lengthen_the_open_time() -> None:
    flow = FlowControl(64)
    take(flow, 64, 0)
    for _ in range(64):
        flow.finish("failure", 0, 0.0)
    assert flow.next_change_s(0) == FIRST_OPEN_S


@given(st.floats(0, 1, exclude_max=True))
def test_jitter_only_lengthens_the_open_time(rng: float) -> None:
    flow = FlowControl(FAILURES_TO_OPEN)
    take(flow, FAILURES_TO_OPEN, 0)
    for _ in range(FAILURES_TO_OPEN):
        flow.finish("failure", 0, rng)
    wait_s = flow.next_change_s(0)
    assert wait_s is not None
    assert FIRST_OPEN_S <= wait_s <= 1.25 * FIRST_OPEN_S


def test_a_retry_after_holds_the_destination_until_a_probe() -> None:
    flow = FlowControl(64)
    attempt(flow, "failure", 0, retry_after_s=30)
    assert (flow.state(29.9), flow.free(29.9), flow.next_change_s(10)) == ("held", 0, 20)
    assert (flow.state(30), flow.free(30)) == ("half_open", 1)


def test_only_a_longer_retry_after_changes_the_wait() -> None:
    flow = FlowControl(64)
    take(flow, 3, 0)
    flow.finish("failure", 0, 0.0, 30)
    flow.finish("failure", 0, 0.0, 10)
    assert flow.next_change_s(0) == 30
    flow.finish("failure", 0, 0.0, 60)
    assert flow.next_change_s(0) == 60


def test_a_short_retry_after_does_not_shorten_the_open_time() -> None:
    flow = opened()
    attempt(flow, "failure", 1, retry_after_s=1)
    assert (flow.state(1), flow.next_change_s(1)) == ("open", 2)


def test_a_retry_after_in_the_past_changes_nothing() -> None:
    flow = FlowControl(64)
    attempt(flow, "failure", 0, retry_after_s=0)
    assert flow.state(0) == "closed"


def test_a_retry_after_of_50_years_is_capped() -> None:
    flow = FlowControl(64, retry_after_cap_s=100)
    attempt(flow, "failure", 0, retry_after_s=1.6e9)
    assert flow.next_change_s(0) == 100


def test_a_lower_cap_shortens_a_hold() -> None:
    flow = FlowControl(64)
    attempt(flow, "failure", 0, retry_after_s=3600)
    flow.configure(64, None, 10, 5)
    assert flow.next_change_s(5) == 10


@pytest.mark.parametrize(("max_in_flight", "most"), [(1, 1), (2, 1), (3, 2), (4, 3), (7, 5), (64, 48)])
def test_retries_get_three_quarters_of_the_slots_or_one(max_in_flight: int, most: int) -> None:
    flow = FlowControl(max_in_flight)
    assert flow.free_for_retries(0) == most
    take(flow, most, 0, retry=True)
    assert (flow.free_for_retries(0), flow.free(0)) == (0, max_in_flight - most)


def test_only_a_finished_retry_frees_a_slot_for_retries() -> None:
    flow = FlowControl(4)
    take(flow, 3, 0, retry=True)
    flow.take(0)
    flow.finish("success", 0, 0.0)
    assert (flow.free(0), flow.free_for_retries(0)) == (1, 0)
    flow.finish("success", 0, 0.0, retry=True)
    assert (flow.free(0), flow.free_for_retries(0)) == (2, 1)
    flow.release(retry=True)
    assert (flow.free(0), flow.free_for_retries(0)) == (3, 2)


def test_first_attempts_may_take_every_slot() -> None:
    flow = FlowControl(4)
    take(flow, 4, 0)
    assert (flow.free(0), flow.free_for_retries(0)) == (0, 0)


def test_a_small_window_keeps_a_slot_for_first_attempts_too() -> None:
    flow = opened(max_in_flight=64)
    assert flow.free_for_retries(1) == 1
    attempt(flow, "success", 1)
    assert (flow.free(1), flow.free_for_retries(1)) == (2, 1)


def test_a_recovering_receiver_gets_twice_as_many_jobs_each_time() -> None:
    flow, waiting, waves = opened(), 1_000, []
    while waiting:
        wave = min(waiting, flow.free(1))
        take(flow, wave, 1)
        for _ in range(wave):
            flow.finish("success", 1, 0.0)
        waves.append(wave)
        waiting -= wave
    assert waves[:8] == [1, 2, 4, 8, 16, 32, 64, 64]


@pytest.mark.parametrize("rate_per_s", [1, 2.5, 7, 50, 300])
@pytest.mark.parametrize("max_in_flight", [1, 64])
def test_the_rate_is_kept_within_5_percent_over_30_s(rate_per_s: float, max_in_flight: int) -> None:
    flow, now_s, started = FlowControl(max_in_flight, rate_per_s), 0.0, 0
    while now_s < 30:
        wait_s = flow.next_change_s(now_s)
        assert wait_s is not None
        now_s += wait_s + 1e-4
        free = flow.free(now_s)
        take(flow, free, now_s)
        for _ in range(free):
            flow.finish("success", now_s, 0.0)
        started += free
    assert started == pytest.approx(30 * rate_per_s, rel=0.05)


@pytest.mark.parametrize("replicas", [1, 2, 5])
def test_each_replica_allows_the_whole_rate(replicas: int) -> None:
    rate_per_s, seconds = 10, 30
    flows, started = [FlowControl(64, rate_per_s) for _ in range(replicas)], 0
    for tick in range(100 * seconds + 1):
        for flow in flows:
            free = flow.free(tick / 100)
            take(flow, free, tick / 100)
            for _ in range(free):
                flow.finish("success", tick / 100, 0.0)
            started += free
    # Each replica may start with a burst of one second's worth.
    assert started == replicas * rate_per_s * (seconds + 1)


def test_a_burst_is_one_seconds_worth_up_to_max_in_flight() -> None:
    assert FlowControl(64, 10).free(0) == 10
    assert FlowControl(64, 0.1).free(0) == 1
    assert FlowControl(64, 1000).free(0) == 64
    flow = FlowControl(64, 10)
    take(flow, 10, 0)
    for _ in range(10):
        flow.finish("success", 0, 0.0)
    assert (flow.free(0), flow.free(0.5), flow.free(1e6)) == (0, 5, 10)


def test_released_jobs_return_their_tokens() -> None:
    flow = FlowControl(64, 10)
    take(flow, 10, 0)
    for _ in range(4):
        flow.release()
    assert (flow.free(0), flow.in_flight) == (4, 6)


def test_jobs_started_beyond_the_rate_delay_the_next_ones() -> None:
    flow = FlowControl(64, 10)
    take(flow, 10, 0)
    for _ in range(5):
        flow.finish("success", 0, 0.0)
        flow.take(0)
    assert flow.free(0.5) == 0
    assert flow.next_change_s(0.5) == pytest.approx(0.1, rel=1e-3)


def test_a_full_window_follows_a_new_limit() -> None:
    flow = FlowControl(4)
    take(flow, 3, 0)
    flow.configure(9, None, 60.0, 0)
    assert flow.free(0) == 6
    flow.configure(2, None, 60.0, 0)
    assert (flow.free(0), flow.next_change_s(0)) == (0, None)
    for _ in range(2):
        flow.finish("success", 0, 0.0)
    assert flow.free(0) == 1


def test_new_limits_keep_the_state_and_a_reduced_window() -> None:
    flow = opened()
    flow.configure(9, None, 60.0, 0)
    assert (flow.state(0.5), flow.free(0.5)) == ("open", 0)
    attempt(flow, "success", FIRST_OPEN_S)
    flow.configure(30, None, 60.0, FIRST_OPEN_S)
    assert flow.free(FIRST_OPEN_S) == 2


def test_a_new_rate_keeps_the_remaining_tokens() -> None:
    flow = FlowControl(64, 10)
    take(flow, 9, 0)
    flow.configure(64, 20, 60.0, 0)
    assert flow.free(0) == 1
    assert flow.free(0.5) == 11
    flow.configure(64, 5, 60.0, 0.5)
    assert flow.free(0.5) == 5


def test_a_share_starts_without_tokens_and_ends_in_time() -> None:
    flow = FlowControl(64)
    flow.share(NO_SHARE, 0)
    assert (flow.free(0), flow.next_change_s(0), flow.gives_up(0)) == (0, None, True)
    flow.share(Share(10.0, until_s=15.0), 1)
    assert (flow.free(1), flow.gives_up(1)) == (0, False)
    assert flow.next_change_s(1) == pytest.approx(0.1, rel=1e-3)
    # Half a second's worth at most.
    assert (flow.free(1.2), flow.free(14)) == (2, 5)
    assert (flow.free(15), flow.next_change_s(15), flow.gives_up(15)) == (0, None, True)
    flow.share(Share(10.0, until_s=40.0), 20)
    assert (flow.free(20), flow.free(20.1)) == (0, 1)
    flow.share(None, 20)
    assert flow.free(20) == 64


def test_a_renewed_share_keeps_its_tokens() -> None:
    flow = FlowControl(64)
    flow.share(Share(10.0, until_s=15.0), 0)
    assert flow.free(5) == 5
    flow.share(Share(4.0, until_s=20.0), 5)
    assert flow.free(5) == 2


def test_the_lower_of_its_own_rate_and_its_share_counts() -> None:
    flow = FlowControl(64, 2)
    flow.share(Share(100.0, until_s=100.0), 0)
    assert (flow.free(0), flow.free(10)) == (0, 2)
    take(flow, 2, 10)
    assert flow.next_change_s(10) == pytest.approx(0.5, rel=1e-3)
    assert flow.free(10.5) == 1


@pytest.mark.parametrize("status", [200, 204, 301, 400, 401, 404, 408, 409, 410, 422, 425])
def test_an_answer_below_500_counts_as_success(status: int) -> None:
    assert signal(Answer(status, {}, b"")) == "success"


@pytest.mark.parametrize("status", [502, 504, 520, 521, 522, 523, 524, 525, 526, 530])
def test_the_statuses_of_a_gateway_count_as_failure(status: int) -> None:
    assert signal(Answer(status, {}, b"")) == "failure"


@pytest.mark.parametrize(
    ("status", "retry_after", "expected"),
    [
        (429, None, "refusal"),
        (403, "60", "refusal"),
        (403, "soon", "success"),
        (403, None, "success"),
        (503, None, "unavailable"),
        (502, "60", "failure"),
    ],
)
def test_only_429_and_403_with_a_retry_after_count_as_refusal(status, retry_after, expected) -> None:
    assert signal(Answer(status, {"retry-after": retry_after} if retry_after else {}, b"")) == expected


@pytest.mark.parametrize("status", [101, 500, 501, 527, 599, 999])
def test_other_5xx_and_improper_answers_count_as_error(status: int) -> None:
    assert signal(Answer(status, {}, b"")) == "error"


@pytest.mark.parametrize("error_class", list(ErrorClass))
def test_every_fault_but_the_relays_own_counts_as_failure(error_class: ErrorClass) -> None:
    special = {ErrorClass.INTERNAL: "neutral", ErrorClass.LEASE_EXPIRED: "neutral", ErrorClass.TOKEN: "outage"}
    special[ErrorClass.PATH] = special[ErrorClass.BODY] = "neutral"
    special[ErrorClass.DEADLINE] = "timeout"
    assert signal(Fault(error_class, "")) == special.get(error_class, "failure")


class AnyHistory(RuleBasedStateMachine):
    """In any order of calls, the counts are right and only as many jobs may start as the state allows."""

    @initialize(max_in_flight=st.integers(1, 40), rate_per_s=st.none() | st.floats(0.01, 1000))
    def start(self, max_in_flight: int, rate_per_s: float | None) -> None:
        self.max_in_flight = max_in_flight
        self.rate_per_s = rate_per_s
        self.flow = FlowControl(max_in_flight, rate_per_s)
        self.now_s = 1e5
        self.in_flight = {False: 0, True: 0}

    @rule(seconds=st.floats(0, 100))
    def time_passes(self, seconds: float) -> None:
        self.now_s += seconds

    @rule()
    def wait_for_the_next_change(self) -> None:
        wait_s = self.flow.next_change_s(self.now_s)
        if wait_s is None:
            self.now_s += 1e6
            assert self.flow.free(self.now_s) == 0
            return
        assert wait_s >= 0
        if wait_s > 1e-6:
            assert self.flow.free(self.now_s) == 0
        self.now_s += wait_s + 1e-6
        if not any(self.in_flight.values()):
            assert self.flow.free(self.now_s) > 0
            assert self.flow.free_for_retries(self.now_s) > 0

    @rule(part=st.floats(0, 1), retry=st.booleans())
    def start_free(self, part: float, *, retry: bool) -> None:
        free = self.flow.free_for_retries(self.now_s) if retry else self.flow.free(self.now_s)
        jobs = math.ceil(free * part)
        take(self.flow, jobs, self.now_s, retry=retry)
        self.in_flight[retry] += jobs

    @rule(jobs=st.integers(1, 50), retry=st.booleans())
    def start_although_none_is_free(self, jobs: int, *, retry: bool) -> None:
        for _ in range(jobs):
            if sum(self.in_flight.values()) < self.max_in_flight:
                self.flow.take(self.now_s, retry=retry)
                self.in_flight[retry] += 1
            else:
                with pytest.raises(ValueError, match="cannot take"):
                    self.flow.take(self.now_s, retry=retry)

    @rule(jobs=st.integers(1, 50), retry=st.booleans())
    def release(self, jobs: int, *, retry: bool) -> None:
        for _ in range(jobs):
            if self.in_flight[retry]:
                self.flow.release(retry=retry)
                self.in_flight[retry] -= 1
            else:
                with pytest.raises(ValueError, match="cannot free"):
                    self.flow.release(retry=retry)

    @precondition(lambda self: any(self.in_flight.values()))
    @rule(
        retry=st.booleans(),
        outcome=st.sampled_from(["success", "failure", "neutral"]),
        rng=st.floats(0, 1, exclude_max=True),
        retry_after_s=st.none() | st.floats(0, 1e12),
        times=st.integers(1, 40),
    )
    def attempts_end(
        self, outcome: Signal, rng: float, retry_after_s: float | None, times: int, *, retry: bool
    ) -> None:
        for _ in range(min(times, self.in_flight[retry])):
            self.flow.finish(outcome, self.now_s, rng, retry_after_s, retry=retry)
            self.in_flight[retry] -= 1

    @invariant()
    def in_flight_is_counted(self) -> None:
        assert 0 <= self.flow.in_flight == sum(self.in_flight.values()) <= self.max_in_flight

    @invariant()
    def no_more_is_free_than_the_state_allows(self) -> None:
        free, state = self.flow.free(self.now_s), self.flow.state(self.now_s)
        in_flight = sum(self.in_flight.values())
        assert 0 <= free <= self.max_in_flight - in_flight
        if state in {"open", "held"}:
            assert free == 0
        if state == "half_open":
            assert free + in_flight <= max(1, in_flight)
        if self.rate_per_s is not None:
            assert free <= max(1, self.rate_per_s) + 1e-6

    @invariant()
    def retries_leave_a_slot_to_first_attempts(self) -> None:
        free, retries = self.flow.free(self.now_s), self.flow.free_for_retries(self.now_s)
        assert 0 <= retries <= free
        if retries and self.max_in_flight > 1:
            assert self.in_flight[True] + retries < max(2, self.max_in_flight)

    @invariant()
    def no_wait_exceeds_the_longest(self) -> None:
        wait_s = self.flow.next_change_s(self.now_s)
        rate = self.rate_per_s or math.inf
        assert wait_s is None or 0 <= wait_s <= 1e-6 + max(
            86_400, 1.25 * LONGEST_OPEN_S, 200 * self.max_in_flight / rate
        )


AnyHistory.TestCase.settings = settings(max_examples=150, stateful_step_count=40, deadline=None)
TestAnyHistory = AnyHistory.TestCase


def test_after_a_shortage_jobs_start_only_in_place_of_others_for_a_second() -> None:
    flow = FlowControl(64)
    for _ in range(64):
        flow.take(0.0)
    for _ in range(40):
        flow.finish("shortage", 0.0, 0.0)
    assert (flow.state(0.0), flow.free(0.0), flow.next_change_s(0.25)) == ("closed", 0, 0.75)
    flow.finish("success", 0.5, 0.0)
    assert (flow.free(0.5), flow.free(1.0)) == (1, 41)


@pytest.mark.parametrize(("resumed_s", "state"), [(9, "held"), (11, "half_open")])
def test_a_resume_ends_only_a_wait_that_began_before_it_however_late_it_is_known(resumed_s, state):
    flow = FlowControl(4)
    flow.hold(10, 3_600)
    flow.resume(resumed_s, 1_000)

    assert flow.state(1_000) == state


def test_a_wait_of_another_replica_that_began_before_a_resume_is_ignored():
    flow = FlowControl(4)
    flow.resume(11, 20)
    flow.hold(30, 3_600, since_s=10)

    assert flow.state(30) == "closed"
