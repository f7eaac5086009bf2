"""What all replicas together have sent lately."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Traffic:
    """The attempts of a period. Percentiles of their durations are estimated from histogram buckets."""

    attempts: int
    success_ratio: float
    p50_s: float | None
    p99_s: float | None


@dataclass(frozen=True, slots=True)
class LastDelivery:
    """The last delivery was between `min_age_s` and `max_age_s` seconds ago.

    `max_age_s` is null if none is known. `per_s` is the rate of the last whole minute.
    """

    min_age_s: float
    max_age_s: float | None
    per_s: float
