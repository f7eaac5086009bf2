"""Recent delivery statistics, aggregated over all replicas."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Traffic:
    """Statistics for the attempts in one period. Duration percentiles are estimated from histogram buckets."""

    attempts: int
    success_ratio: float
    p50_s: float | None
    p99_s: float | None


@dataclass(frozen=True, slots=True)
class LastDelivery:
    """The last delivery was between `min_age_s` and `max_age_s` seconds ago.

    `max_age_s` is None if no delivery is recorded. `per_s` is the delivery rate during the last full minute.
    """

    min_age_s: float
    max_age_s: float | None
    per_s: float
