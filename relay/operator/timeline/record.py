"""The database rows from which a job's timeline is reconstructed."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import takewhile
from typing import Any, NamedTuple

from relay.model.delivery import JobStatus
from relay.model.discard import DiscardReason
from relay.model.endpoints import EndpointLabel
from relay.model.timeline import DeliveryHistory, Wait


class StoredRequest(NamedTuple):
    """A failed request or a delivery, from timeline_requests.sql. For a delivery, `claim` and `error` are None."""

    claim: int | None
    attempt: int
    status: int | None
    error: str | None
    began_at: datetime
    ended_at: datetime
    error_class: str | None = None


class JobOperation(NamedTuple):
    """An audit log entry for a job, from timeline_operations.sql."""

    at: datetime
    actor: str
    verb: str
    detail: Mapping[str, Any]


class Pause(NamedTuple):
    """A period in which a destination was paused. `until` is None if it is still paused."""

    since: datetime
    until: datetime | None
    why: str | None


@dataclass(frozen=True, slots=True)
class JobRecord:
    """A row of timeline_jobs.sql, with the job's stored requests and operations in order."""

    id: int
    position: int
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
        """The job's lane as (destination, entity key), or None if either is missing."""
        return (self.destination, self.entity_key) if self.destination and self.entity_key else None

    @property
    def end(self) -> datetime:
        """The end of the job's timeline. For a dead letter, which can still be redriven, this is the current time."""
        return self.now if self.finished_at is None or self.status == "dead" else self.finished_at


class JobTimeline(NamedTuple):
    """A job and its history of requests and waits."""

    job: JobRecord
    story: DeliveryHistory

    @property
    def delays(self) -> list[Wait]:
        """The unplanned waits before the first delivery. Waits after a delivered job is resent are excluded."""
        redriven_at = {operation.at for operation in self.job.operations if operation.detail.get("was") == "done"}
        first = takewhile(lambda wait: wait.reason != "replay" and wait.until not in redriven_at, self.story.waits)
        return [wait for wait in first if wait.reason != "scheduled"]
