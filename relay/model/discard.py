"""Values for the rules that discard a job without sending it: expiry, coalescing (`latest_only`) and filters."""

from dataclasses import dataclass
from typing import Literal, NamedTuple, get_args

RuleReason = Literal["expired", "superseded", "filtered"]
#: Why a job was discarded. The reasons other than the discard rules apply only to jobs that have a tenant.
DiscardReason = RuleReason | Literal["no subscriber", "endpoint deleted", "forbidden"]
RULE_REASONS: tuple[RuleReason, ...] = get_args(RuleReason)
#: Jobs discarded for these reasons can still be sent with a redrive.
REDRIVABLE_REASONS: tuple[DiscardReason, ...] = (*RULE_REASONS, "forbidden")
#: The discard reasons that job listings accept as a filter.
ALL_REASONS: tuple[DiscardReason, ...] = (*REDRIVABLE_REASONS, "no subscriber", "endpoint deleted")


class LaneJob(NamedTuple):
    """A job in a lane (one entity's ordered jobs), as input to the discard rules. Times use the database's clock."""

    id: int
    entity_key: str
    topic: str
    #: Whether the job is neither dead nor being sent.
    waits: bool
    #: Whether the job could be sent now if it were first in its lane.
    due: bool
    #: Whether the job was replayed or redriven.
    revived: bool
    #: Whether the job is its entity's first job and is ready to be claimed. If it were discarded, the entity's next job
    #: would start at the back of the destination's queue.
    holds_position: bool
    #: Infinite if the job has no `expires_at`.
    expires_in_s: float
    age_s: float
    tenant: str | None = None


class Discard(NamedTuple):
    """The decision to discard a job. It includes the destination's `max_age_s`, so that SQL can recheck an expiry."""

    id: int
    destination: str
    entity_key: str | None
    reason: DiscardReason
    superseded_by: int | None = None
    max_age_s: float | None = None


@dataclass(frozen=True, slots=True)
class DiscardedJob:
    """A job that a rule has discarded."""

    id: int
    destination: str
    topic: str
    discard_reason: DiscardReason
    superseded_by: int | None
    traceparent: str | None
    tracestate: str | None
    entity_key: str | None
    idempotency_key: str
