"""The per-destination state that a replica publishes as JSON in the `state` column of outbox.replica.

Other releases and some SQL statements also read and write this JSON. Keys are therefore never renamed, unknown keys are
ignored, and fields with default values are omitted.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields
from typing import Any, Literal, NamedTuple, Self

from relay.model.claim import LimitKind
from relay.model.destination import LearnedLimits
from relay.model.flow import LONG_HOLD_S

BreakerStatus = Literal["closed", "half_open", "open", "held"]
#: The circuit breaker states, ordered from best to worst.
BREAKER_STATUSES: tuple[BreakerStatus, ...] = ("closed", "half_open", "open", "held")


class PublishedError(NamedTuple):
    """A failed attempt. `trace_id` is None if it was not traced."""

    at_epoch_s: float
    error_class: str
    detail: str
    trace_id: str | None
    job_id: int | None


_ERROR_KEYS = ("at", "class", "detail", "trace_id", "job")


@dataclass(frozen=True, slots=True)
class DestinationState:
    """One destination's health on one replica. Field names are the JSON keys; times are database epoch seconds."""

    #: The circuit breaker's state (`held` during a Retry-After), and when requests may resume.
    breaker: BreakerStatus = "closed"
    until: float | None = None
    #: When the Retry-After was received, and a hash that identifies the server that sent it.
    since: float | None = None
    server: str | None = None
    #: The number of consecutive failed attempts while the breaker is closed.
    failures: int = 0
    #: Whether all failures since the last delivery came from poison jobs (jobs that always fail).
    excused: bool = False
    #: Whether first attempts are still sent while the circuit breaker is open, in case only some jobs fail.
    sifts: bool = False
    learned: LearnedLimits | None = None
    #: Whether the destination is at a limit that adding replicas would not raise.
    limited: bool = False
    #: The limit that makes due jobs wait, unless that limit is `max_in_flight`.
    limit: LimitKind | None = None
    #: The local resource that the replica has run out of.
    short_of: LimitKind | None = None
    error: PublishedError | None = None
    #: The circuit breaker's probe count and the adaptive concurrency limit; see `relay.model.flow.FlowState`. Both are
    #: saved only when an `--until-idle` run ends, for the next run to restore.
    probes: int = 0
    window: int | None = None

    @classmethod
    def from_json(cls, stored: Mapping[str, Any]) -> Self:
        """Parses the stored JSON, which may come from another release during a rolling upgrade."""
        values = {field.name: stored[field.name] for field in fields(cls) if stored.get(field.name) is not None}
        if "learned" in values:
            values["learned"] = LearnedLimits(**values["learned"])
        if "error" in values:
            values["error"] = PublishedError(*map(values["error"].get, _ERROR_KEYS))
        return cls(**values)

    def to_json(self) -> dict[str, object]:
        """Returns the fields that differ from their defaults, so the result is empty for a healthy destination."""
        stored = {field.name: value for field in fields(self) if (value := getattr(self, field.name)) != field.default}
        if self.learned is not None:
            stored["learned"] = asdict(self.learned)
        if self.error is not None:
            stored["error"] = dict(zip(_ERROR_KEYS, self.error, strict=True))
        return stored

    @property
    def outlasts_replica(self) -> bool:
        """Whether a Retry-After wait is so long that it must remain stored after this replica stops."""
        return self.breaker == "held" and (self.until or 0.0) - (self.since or 0.0) > LONG_HOLD_S


#: A healthy destination: the breaker is closed, only `max_in_flight` limits claims, and no attempt failed recently.
NORMAL = DestinationState()
