"""The full state of one job, for display in the CLI, the dashboard and the API. Times use the database's clock."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime

from relay.model.delivery import JobStatus
from relay.model.discard import DiscardReason
from relay.model.timeline import DeliveryHistory


@dataclass(frozen=True, slots=True)
class Holder:
    """The job at the head of a lane (one entity's ordered jobs), which later jobs must wait for.

    `due_in_s` is negative once the job is due. `detail` describes the job's last failure. `parked` is as in
    `JobState`.
    """

    id: int
    status: JobStatus
    attempts: int
    max_attempts: int | None
    due_in_s: float
    locked_by: str | None
    finished_at: datetime | None
    detail: str | None
    parked: bool = False


@dataclass(frozen=True, slots=True)
class LastOperation:
    """The last operation that a person performed on a job."""

    at: datetime
    actor: str
    verb: str
    why: str | None


@dataclass(frozen=True, slots=True)
class FailedAttempt:
    """One failed attempt.

    The start of the response body is in `response` if it is UTF-8, or else in `response_base64`. `trace_id` is 32 hex
    digits, or None if the attempt was not traced.
    """

    claim: int
    attempt: int
    failed_at: datetime
    replica: str
    error_class: str
    status: int | None
    duration_s: float
    detail: str
    trace_id: str | None
    response: str | None
    response_base64: str | None


@dataclass(frozen=True, slots=True)
class DisabledEndpoint:
    """An endpoint that missed one of its tenant's events because the endpoint was disabled."""

    name: str
    origin: str


@dataclass(frozen=True, slots=True)
class EarlierDelivery:
    """A delivery that happened before the job was resent, redriven or replayed. `status` is the HTTP status."""

    attempt: int
    delivered_at: datetime
    status: int | None
    duration_s: float | None


@dataclass(frozen=True, slots=True)
class JobState:
    """A row of `outbox.job`, with everything that determines when the job is sent.

    - `sequence`: the job's `Relay-Sequence`. It equals `id` unless the job has moved to the end of its lane.
    - `answer`, `duration_s`: the HTTP status and duration of the successful attempt, if the job was delivered.
    - `ahead`: the number of due jobs with the same destination and priority that will be claimed first.
    - `holder`: the job at the head of this job's lane, possibly this job itself, or None if the job is in no lane.
    - `failures`: the failed attempts, oldest first.
    - `discard_reason`: the rule that discarded the job.
    - `revived`: whether the job was replayed or redriven, which exempts it from discard rules.
    - `missed_by`: the endpoints that subscribe to the topic but were disabled when the job was inserted.
    - `earlier_deliveries`: the latest 100 earlier deliveries, oldest first.
    - `parked`: whether the job waits for a replica whose configuration lists its topic.
    - `story`: the timeline of the job's requests and waits.
    - `response`, `response_base64`: with `store_responses`, the start of the successful response body. It is in
      `response` if it is UTF-8, or else in `response_base64`.
    """

    id: int
    sequence: int
    destination: str | None
    topic: str
    entity_key: str | None
    idempotency_key: str
    status: JobStatus
    priority: int
    attempts: int
    claims: int
    max_attempts: int | None
    holds_lane: bool
    redrive: bool
    created_at: datetime
    scheduled_at: datetime | None
    run_at: datetime
    finished_at: datetime | None
    locked_by: str | None
    locked_until: datetime | None
    answer: int | None
    duration_s: float | None
    content_type: str
    traceparent: str | None
    body_bytes: int
    due_in_s: float
    lease_left_s: float | None
    registered: bool
    paused_why: str | None
    ahead: int
    holder: Holder | None
    operation: LastOperation | None
    failures: Sequence[FailedAttempt]
    expires_at: datetime | None = None
    discard_reason: DiscardReason | None = None
    superseded_by: int | None = None
    revived: bool = False
    tenant: str | None = None
    missed_by: Sequence[DisabledEndpoint] = ()
    earlier_deliveries: Sequence[EarlierDelivery] = ()
    story: DeliveryHistory = field(default_factory=DeliveryHistory)
    response: str | None = None
    response_base64: str | None = None
    parked: bool = False

    @property
    def is_erased(self) -> bool:
        """Whether an operator has erased the job's content. An erased job is never sent again."""
        if self.operation is not None:
            return self.operation.verb == "erase"
        # The audit log entry may have been deleted. A canceled job looks like this only if it had no content to erase.
        return (self.status, self.discard_reason, self.entity_key, self.body_bytes) == ("discarded", None, None, 0)

    @property
    def waits_for_retry(self) -> bool:
        """Whether the job has failed and its next counted attempt is not yet due. Early tries are ignored."""
        planned_after_s = ((self.story.planned_at or self.run_at) - self.run_at).total_seconds()
        return (
            self.status == "pending" and self.attempts > 0 and not self.parked and self.due_in_s + planned_after_s > 0
        )
