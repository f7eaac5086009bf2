"""What a replica publishes about a destination in the column `state` of outbox.replica.

Replicas and commands of other releases read and write that JSON too, and so do some statements. So a key is never
renamed, an unknown one is ignored, and a field that has its default is left out.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields
from typing import Any, Literal, NamedTuple, Self

from relay.model.claim import LimitKind
from relay.model.destination import Learned
from relay.model.flow import LONG_HOLD_S

BreakerStatus = Literal["closed", "half_open", "open", "held"]
#: The states of a breaker, from the best to the worst.
BREAKER_STATUSES: tuple[BreakerStatus, ...] = ("closed", "half_open", "open", "held")


class PublishedError(NamedTuple):
    """A failed attempt. `trace_id` is None if it was not traced, `job_id` if a replica before 1.9 reports it."""

    at_epoch_s: float
    error_class: str
    detail: str
    trace_id: str | None
    job_id: int | None


_ERROR_KEYS = ("at", "class", "detail", "trace_id", "job")


@dataclass(frozen=True, slots=True)
class DestinationState:
    """What is not normal at one destination. Each field is named as its key. Times are the database's epoch seconds."""

    #: The circuit breaker, or `held` during a Retry-After, and when its wait ends.
    breaker: BreakerStatus = "closed"
    until: float | None = None
    #: When the Retry-After was asked for, and a hash of the server that has asked.
    since: float | None = None
    server: str | None = None
    #: The failed attempts in a row, while the breaker is closed.
    failures: int = 0
    #: Whether only bad jobs have failed since the last delivery.
    excused: bool = False
    #: Whether first attempts are still sent beside the probes.
    sifts: bool = False
    learned: Learned | None = None
    #: Whether more replicas would not deliver its due jobs sooner.
    limited: bool = False
    #: The limit for which due jobs wait, if it is not `max_in_flight`.
    limit: LimitKind | None = None
    #: The replica's own shortage. It is not a `limit`, since earlier commands fail on one that they do not know.
    short_of: LimitKind | None = None
    error: PublishedError | None = None
    #: Only a run that has ended stores these, for the next one; see `relay.model.flow.FlowState`.
    probes: int = 0
    window: int | None = None

    @classmethod
    def from_json(cls, stored: Mapping[str, Any]) -> Self:
        """Converts the JSON that any release has written."""
        known = {each.name: stored[each.name] for each in fields(cls) if stored.get(each.name) is not None}
        if "learned" in known:
            known["learned"] = Learned(**known["learned"])
        if "error" in known:
            known["error"] = PublishedError(*map(known["error"].get, _ERROR_KEYS))
        return cls(**known)

    def to_json(self) -> dict[str, object]:
        """Returns the JSON, which is empty if all is normal."""
        found = {each.name: value for each in fields(self) if (value := getattr(self, each.name)) != each.default}
        if self.learned is not None:
            found["learned"] = asdict(self.learned)
        if self.error is not None:
            found["error"] = dict(zip(_ERROR_KEYS, self.error, strict=True))
        return found

    @property
    def outlasts_replica(self) -> bool:
        """Whether it has a Retry-After so long that a replica which starts later has to find it."""
        return self.breaker == "held" and (self.until or 0.0) - (self.since or 0.0) > LONG_HOLD_S


#: The breaker is closed, only `max_in_flight` limits the claims, and no attempt has failed lately.
NORMAL = DestinationState()
