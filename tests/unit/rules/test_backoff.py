"""Retry delays, with their jitter, caps and Retry-After, and the general exponential backoff."""

import math

from hypothesis import given
from hypothesis import strategies as st

from relay.model.destination import RetryPolicy
from relay.rules.backoff import next_backoff_s, retry_delay_s

attempts = st.one_of(st.integers(1, 40), st.integers(1, 10**9), st.just(10**400))
rngs = st.floats(0, 1, exclude_max=True)
retry_afters = st.none() | st.floats(0, 1e300)
policies = st.builds(
    RetryPolicy,
    base_s=st.floats(0, 1e6),
    factor=st.floats(1, 100),
    cap_s=st.floats(0, 1e6),
    jitter=st.floats(0, 1),
    retry_after_cap_s=st.floats(0, 1e6),
)


def test_default_delays_grow_from_5_s_to_6_h() -> None:
    waits = [retry_delay_s(RetryPolicy(), attempt, 0.0) for attempt in range(1, 12)]
    assert waits[:7] == [5, 20, 80, 320, 1280, 5120, 20480]
    assert set(waits[7:]) == {21600}
    assert 31 < sum(waits) / 3600 < 33


@given(policies, attempts, rngs, retry_afters)
def test_retry_delay_is_finite_and_limited_by_the_larger_of_cap_s_and_retry_after_cap_s(
    policy: RetryPolicy, attempt: int, rng: float, retry_after_s: float | None
) -> None:
    wait = retry_delay_s(policy, attempt, rng, retry_after_s)
    assert math.isfinite(wait)
    assert 0 <= wait <= max(policy.cap_s, policy.retry_after_cap_s) * (1 + policy.jitter)


@given(policies, attempts, attempts, retry_afters)
def test_delays_never_shrink_from_attempt_to_attempt(
    policy: RetryPolicy, one: int, other: int, retry_after_s: float | None
) -> None:
    earlier, later = sorted((one, other))
    assert retry_delay_s(policy, earlier, 0.0, retry_after_s) <= retry_delay_s(policy, later, 0.0, retry_after_s)


@given(policies, attempts, rngs, retry_afters)
def test_jitter_only_lengthens_a_delay(
    policy: RetryPolicy, attempt: int, rng: float, retry_after_s: float | None
) -> None:
    assert retry_delay_s(policy, attempt, rng, retry_after_s) >= retry_delay_s(policy, attempt, 0.0, retry_after_s)


@given(policies, attempts, rngs, st.floats(0, 1e300))
def test_delay_is_never_below_the_capped_retry_after_header(
    policy: RetryPolicy, attempt: int, rng: float, retry_after_s: float
) -> None:
    assert retry_delay_s(policy, attempt, rng, retry_after_s) >= min(retry_after_s, policy.retry_after_cap_s)


@given(policies, attempts, rngs, retry_afters)
def test_retry_after_header_never_shortens_the_delay(
    policy: RetryPolicy, attempt: int, rng: float, retry_after_s: float | None
) -> None:
    assert retry_delay_s(policy, attempt, rng, retry_after_s) >= retry_delay_s(policy, attempt, rng)


def test_jitter_separates_jobs_that_failed_together() -> None:
    assert retry_delay_s(RetryPolicy(), 1, 0.0) == 5.0
    assert retry_delay_s(RetryPolicy(), 1, 0.5) == 5.625


def test_retry_delay_of_the_billionth_attempt_equals_the_cap() -> None:
    assert retry_delay_s(RetryPolicy(), 10**9, 0.0) == 21_600


def test_backoff_starts_at_the_minimum_and_doubles_up_to_the_maximum() -> None:
    assert [next_backoff_s(last_s, 1, 5) for last_s in (0, 1, 2, 4, 5)] == [1, 2, 4, 5, 5]


def test_backoff_is_capped_even_if_the_minimum_exceeds_the_maximum() -> None:
    assert next_backoff_s(0, 1, 0.5) == 0.5
