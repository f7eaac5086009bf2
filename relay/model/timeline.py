"""A job's timeline: when it was sent, and why it waited. Times use the database's clock."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Literal

WaitReason = Literal[
    "failures", "earlier_job", "scheduled", "paused", "dead", "redrive", "replay", "unrouted", "unknown"
]


@dataclass(frozen=True, slots=True)
class SentRequest:
    """One request in a job's stored history. Requests are numbered from 1.

    `attempt` is the value of the Relay-Attempt header. An early try (an uncounted retry) has the number of the next
    planned attempt, and its `used_attempt` is false. `status` is the HTTP response status. For a failed request,
    `error` is set and `claim` identifies the matching entry in the job's `failures`. The start time of a running
    request is not stored, so both of its times are the current time.
    """

    number: int
    outcome: Literal["failed", "delivered", "running"]
    began_at: datetime
    ended_at: datetime
    attempt: int
    used_attempt: bool
    status: int | None = None
    error: str | None = None
    claim: int | None = None


@dataclass(frozen=True, slots=True)
class Wait:
    """A period during which a job was delayed for one reason. If `ongoing` is true, `until` is the current time.

    `job_id` is the earlier job that blocked this job for the longest time. `text` is for display, and its wording may
    change.
    """

    reason: WaitReason
    since: datetime
    until: datetime
    duration_s: float
    ongoing: bool
    text: str
    job_id: int | None = None


@dataclass(frozen=True, slots=True)
class DeliveryHistory:
    """A job's timeline: its requests and its waits, each in chronological order.

    - `forgotten_requests`: an upper bound on the number of requests that are no longer stored.
    - `took_s`: for a delivered job, the time from its INSERT to its latest delivery.
    - `next_request_at`: when the next request is due, or None unless that time is in the future.
    - `planned_at`: when the next counted attempt is due. If this is after `next_request_at`, the next request is an
      early try (an uncounted retry).
    - `held_by`: a pause, or an earlier job of the same entity, that must also end before the next request.
    """

    requests: Sequence[SentRequest] = ()
    waits: Sequence[Wait] = ()
    forgotten_requests: int = 0
    took_s: float | None = None
    next_request_at: datetime | None = None
    planned_at: datetime | None = None
    held_by: Literal["paused", "earlier_job"] | None = None

    @property
    def failed(self) -> list[SentRequest]:
        """The requests that failed."""
        return [request for request in self.requests if request.outcome == "failed"]

    @property
    def has_uncounted_requests(self) -> bool:
        """Whether any request did not count as an attempt."""
        return not all(request.used_attempt for request in self.requests)

    @property
    def is_next_early(self) -> bool:
        """Whether the next request is an early try: an uncounted retry before the planned attempt."""
        return bool(self.next_request_at and self.planned_at and self.next_request_at < self.planned_at)
