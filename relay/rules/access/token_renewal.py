"""Timing rules for renewing and expiring access tokens, for both destinations and database logins."""

import math

from relay.rules.backoff import next_backoff_s

#: A token is renewed after this fraction of its lifetime.
RENEWAL_FRACTION = 0.8
#: A token with an unknown lifetime is renewed at this age. Waiting for a 401 is not enough, because a receiver may
#: reject an expired token with any status.
DEFAULT_RENEWAL_S = 3_600.0
#: The minimum time before a rejected token is replaced. Without it, a server that rejects every token would cause a
#: renewal per request.
REJECTION_COOLDOWN_S = 10.0
#: Bounds of the exponential backoff after a failed token renewal.
MIN_BACKOFF_S, MAX_BACKOFF_S = 1.0, 10.0
#: Calls into a cloud SDK cannot be canceled. A call that takes longer than this is abandoned, so that a new call can
#: start.
ABANDON_AFTER_S = 60.0
#: The maximum number of abandoned SDK calls per identity that may still be running. At this limit, no new call starts
#: until one of them returns.
MAX_ABANDONED = 3
# A token is treated as expired this much earlier, so that it does not expire in transit. The margin is capped at a
# tenth of the token's lifetime.
_EXPIRY_MARGIN_S = 30.0


def renew_after_s(lifetime_s: float) -> float:
    """Returns the age at which a token is renewed. `lifetime_s` is infinite if the lifetime is unknown."""
    return RENEWAL_FRACTION * lifetime_s if lifetime_s < math.inf else DEFAULT_RENEWAL_S


def usable_lifetime_s(lifetime_s: float) -> float:
    """Returns the age from which a token is no longer used."""
    return lifetime_s - min(_EXPIRY_MARGIN_S, lifetime_s / 10)


def renewal_backoff_s(last_s: float) -> float:
    """Returns the delay after a failed renewal. `last_s` is the previous delay, or 0 after a success."""
    return next_backoff_s(last_s, MIN_BACKOFF_S, MAX_BACKOFF_S)
