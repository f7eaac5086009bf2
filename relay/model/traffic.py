"""What all replicas together have sent lately."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Traffic:
    """The attempts of a period. Percentiles of their durations are estimated from histogram buckets."""

    attempts: int
    success_ratio: float
    p50_s: float | None
    p99_s: float | None
