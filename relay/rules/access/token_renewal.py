"""When a token is renewed and when it counts as expired, whether it is for a destination or for the database."""

import math

from relay.rules.backoff import next_backoff_s

#: The share of a token's lifetime after which the next one is fetched.
RENEWAL_FRACTION = 0.8
#: A token without a lifetime is renewed at this age, since a receiver may refuse an expired one with any status.
DEFAULT_RENEWAL_S = 3_600.0
#: A server may refuse every token, so a refusal leads to a new one only after at least this time.
REJECTION_COOLDOWN_S = 10.0
#: The pause after a failed renewal doubles from the first to the longest.
MIN_BACKOFF_S, MAX_BACKOFF_S = 1.0, 10.0
#: A call of a cloud's library cannot be cancelled. After this time it is left behind, and the next one starts afresh.
ABANDON_AFTER_S = 60.0
#: How many calls for one identity may hang at a time. There is no further one until one of them ends.
MAX_ABANDONED = 3
# A token is not used in its last seconds, at most a tenth of its lifetime, so that it does not expire on the way.
_MARGIN_S = 30.0


def renew_after_s(lifetime_s: float) -> float:
    """Returns the age at which a token is renewed. An unknown lifetime is infinite."""
    return RENEWAL_FRACTION * lifetime_s if lifetime_s < math.inf else DEFAULT_RENEWAL_S


def usable_lifetime_s(lifetime_s: float) -> float:
    """Returns the age from which a token is no longer used."""
    return lifetime_s - min(_MARGIN_S, lifetime_s / 10)


def renewal_backoff_s(last_s: float) -> float:
    """Returns the pause after a failed renewal. `last_s` is the previous pause, or 0 after a success."""
    return next_backoff_s(last_s, MIN_BACKOFF_S, MAX_BACKOFF_S)
