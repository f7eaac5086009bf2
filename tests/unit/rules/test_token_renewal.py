"""The renewal schedule that applies to all access tokens."""

import math

from hypothesis import given
from hypothesis import strategies as st

from relay.rules.access.token_renewal import renew_after_s, renewal_backoff_s, usable_lifetime_s


@given(st.floats(0.001, 1e9) | st.just(math.inf))
def test_token_is_renewed_before_its_usable_lifetime_ends(lifetime_s: float) -> None:
    assert 0 < renew_after_s(lifetime_s) < usable_lifetime_s(lifetime_s) <= lifetime_s


def test_token_is_not_used_in_its_last_30_s_or_last_10_percent_whichever_is_shorter() -> None:
    assert [usable_lifetime_s(each) for each in (3_600, 100)] == [3_570, 90]


def test_renewal_backoff_doubles_up_to_10_s() -> None:
    assert [renewal_backoff_s(each) for each in (0, 1, 8, 10)] == [1, 2, 10, 10]
