"""The rows from which a job's story is told."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import takewhile
from typing import Any, NamedTuple

from relay.model.delivery import JobStatus
from relay.model.discard import DiscardReason
from relay.model.endpoints import EndpointLabel
from relay.model.timeline import Story, Wait


class StoredRequest(NamedTuple):
    """A row of timeline_requests.sql. A delivery has neither `claim` nor `error`."""

    claim: int | None
    attempt: int
    status: int | None
    error: str | None
    began_at: datetime
    ended_at: datetime
    error_class: str | None = None


class JobOperation(NamedTuple):
    """A row of timeline_operations.sql."""

    at: datetime
    actor: str
    verb: str
    detail: Mapping[str, Any]


class Pause(NamedTuple):
    """A pause of a destination. `until` is None while it lasts."""

    since: datetime
    until: datetime | None
    why: str | None


@dataclass(frozen=True, slots=True)
class JobRecord:
    """A row of timeline_jobs.sql, with the job's stored requests and operations in order."""

    id: int
    destination: str | None
    tenant: str | None
    topic: str
    entity_key: str | None
    status: JobStatus
    holds_lane: bool
    attempts: int
    claims: int
    created_at: datetime
    scheduled_at: datetime | None
    run_at: datetime
    finished_at: datetime | None
    discard_reason: DiscardReason | None
    superseded_by: int | None
    revived: bool
    planned_at: datetime | None
    answer: int | None
    skips_dead: bool
    now: datetime
    stored: Sequence[StoredRequest] = ()
    operations: Sequence[JobOperation] = ()
    endpoint: EndpointLabel | None = None

    @property
    def lane(self) -> tuple[str, str] | None:
        """Its destination and entity key, if it has both."""
        return (self.destination, self.entity_key) if self.destination and self.entity_key else None

    @property
    def end(self) -> datetime:
        """When its story ends. That of a dead letter goes on, since a person may send it again."""
        return self.now if self.finished_at is None or self.status == "dead" else self.finished_at


class JobTimeline(NamedTuple):
    """A job and its story."""

    job: JobRecord
    story: Story

    @property
    def delays(self) -> list[Wait]:
        """The unplanned waits before the first delivery. Sending a job again does not make it late."""
        redriven_at = {each.at for each in self.job.operations if each.detail.get("was") == "done"}
        first = takewhile(lambda each: each.reason != "replay" and each.until not in redriven_at, self.story.waits)
        return [each for each in first if each.reason != "scheduled"]
