"""What lists show of a job, and what the operations need to know of it."""

from dataclasses import dataclass
from datetime import datetime

from relay.model.delivery import JobStatus
from relay.model.discard import DiscardReason
from relay.model.endpoints import EndpointLabel


@dataclass(frozen=True, slots=True)
class JobSummary:
    """A job in a list. `error` is that of its last failed attempt.

    `holds_lane` is false for a finished job, and for a dead one that does not block its lane. `behind` counts the jobs
    that wait behind it in its lane, up to a cap; None without `holds_lane`. `retry_at` is the time of its next request,
    None unless it waits for a retry. `discard_reason` is the rule that has discarded it. A job is `past_expiry` after
    its `expires_at`, or when it is older than the `max_age_s` of its destination. `endpoint` is None unless its
    destination is an endpoint that still exists.
    """

    id: int
    destination: str | None
    topic: str
    entity_key: str | None
    status: JobStatus
    holds_lane: bool
    redrive: bool
    attempts: int
    finished_at: datetime | None
    error: str | None
    behind: int | None = None
    retry_at: datetime | None = None
    discard_reason: DiscardReason | None = None
    past_expiry: bool = False
    tenant: str | None = None
    endpoint: EndpointLabel | None = None

    @property
    def overtaken(self) -> bool:
        """Whether later jobs of its entity may already have been delivered."""
        return self.entity_key is not None and not self.holds_lane

    @property
    def marked(self) -> bool:
        """Whether a redrive sends it with `Relay-Redrive: true`."""
        return self.redrive or self.status == "done" or self.overtaken
