"""All that the database knows of one job, for people who ask about it. All times are the database's."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime

from relay.model.delivery import JobStatus
from relay.model.discard import DiscardReason
from relay.model.timeline import Story


@dataclass(frozen=True, slots=True)
class Holder:
    """The job that holds the lane. `due_in_s` is negative once the job is due; `detail` is its last failure."""

    id: int
    status: JobStatus
    attempts: int
    max_attempts: int | None
    due_in_s: float
    locked_by: str | None
    finished_at: datetime | None
    detail: str | None


@dataclass(frozen=True, slots=True)
class LastOperation:
    """The last operation that a person performed on a job."""

    at: datetime
    actor: str
    verb: str
    why: str | None


@dataclass(frozen=True, slots=True)
class FailedAttempt:
    """One failed attempt. The start of the answer is in `response` if it is UTF-8, else in `response_base64`.

    `trace_id` is 32 hex digits, None if the attempt was not traced.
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
    """An endpoint that did not get a job of its tenant, because it was disabled."""

    name: str
    origin: str


@dataclass(frozen=True, slots=True)
class EarlierDelivery:
    """A delivery after which the job was resent, redriven or replayed. `status` is that of the HTTP response."""

    attempt: int
    delivered_at: datetime
    status: int | None
    duration_s: float | None


@dataclass(frozen=True, slots=True)
class JobState:
    """A row of `outbox.job`, with everything that decides when the job is sent.

    `ahead` counts the due jobs of the same destination and priority that are claimed first. `holder` is the job that
    holds the lane, which can be this one; None for a job in no lane. `failures` are in the order they happened. A
    delivered job has the HTTP status of the `answer` and the duration of the attempt. `discard_reason` is the rule that
    has discarded it. No rule applies to a `revived` job, which was replayed or redriven. The endpoints in `missed_by`
    subscribe to its topic, but were disabled at its INSERT. `earlier_deliveries` has the newest 100, oldest first.
    `story` says when it was sent, and why it waited. With `store_responses`, a delivered job has the start of the
    response body in `response` if it is UTF-8, or else in `response_base64`.
    """

    id: int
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
    story: Story = field(default_factory=Story)
    response: str | None = None
    response_base64: str | None = None

    @property
    def is_erased(self) -> bool:
        """Whether an operator has erased its content, so that it is never sent again."""
        return self.operation is not None and self.operation.verb == "erase"

    @property
    def waits_for_retry(self) -> bool:
        """Whether the job has failed and its planned attempt is not yet due, even if an early try is."""
        planned_after_s = ((self.story.planned_at or self.run_at) - self.run_at).total_seconds()
        return self.status == "pending" and self.attempts > 0 and self.due_in_s + planned_after_s > 0
