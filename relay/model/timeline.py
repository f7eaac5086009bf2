"""When a job was sent, and why it waited. All times are the database's."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Literal

WaitReason = Literal[
    "failures", "earlier_job", "scheduled", "paused", "dead", "redrive", "replay", "unrouted", "unknown"
]


@dataclass(frozen=True, slots=True)
class SentRequest:
    """One of a job's kept requests, which are numbered from 1.

    `attempt` is its header Relay-Attempt. An early try has the number of the planned attempt that follows it, and has
    not `used_attempt`. `status` is that of the response. A failed request has its `error`, and the `claim` of its entry
    in `failures`. The start of a running request is not stored, so both its times are the present.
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
    """A time in which a job was not delivered for one reason. If it is `ongoing`, `until` is the present.

    `job_id` is the earlier job that was first in line for longest. `text` is for people, and its words may change.
    """

    reason: WaitReason
    since: datetime
    until: datetime
    duration_s: float
    ongoing: bool
    text: str
    job_id: int | None = None


@dataclass(frozen=True, slots=True)
class Story:
    """A job's requests and waits, each in order. Up to `forgotten_requests` others are no longer kept.

    `took_s` is the time from the INSERT of a delivered job to its latest delivery. `next_request_at` is null unless the
    job waits for a time in the future. If `planned_at` is later than that, the request is an early try. While
    the job is `held_by` a pause or by an earlier job of its entity, no request comes before that has ended either.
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
        return [each for each in self.requests if each.outcome == "failed"]

    @property
    def is_next_early(self) -> bool:
        """Whether the next request is an early try."""
        return bool(self.next_request_at and self.planned_at and self.next_request_at < self.planned_at)
