"""Values of the rules that discard a job unsent: expiry, latest only, and filters."""

from dataclasses import dataclass
from typing import Literal, NamedTuple, get_args

RuleReason = Literal["expired", "superseded", "filtered"]
#: The reasons of the rules, and those that only the jobs of tenants can have.
DiscardReason = RuleReason | Literal["no subscriber", "endpoint deleted", "forbidden"]
RULE_REASONS: tuple[RuleReason, ...] = get_args(RuleReason)
#: The reasons of the jobs that a redrive can send after all.
REDRIVABLE_REASONS: tuple[DiscardReason, ...] = (*RULE_REASONS, "forbidden")
#: The reasons by which jobs can be listed.
ALL_REASONS: tuple[DiscardReason, ...] = (*REDRIVABLE_REASONS, "no subscriber", "endpoint deleted")


class LaneJob(NamedTuple):
    """A job that counts for the order of its lane, as the rules see it. Times are by the database's clock.

    A job `waits` if it is neither dead nor being sent. It is `due` if it could be sent as the lane's holder. A
    `revived` job was replayed or redriven. A job that `holds_position` holds the lane's position among the due jobs of its
    destination. `expires_in_s` is infinite without `expires_at`.
    """

    id: int
    entity_key: str
    topic: str
    waits: bool
    due: bool
    revived: bool
    holds_position: bool
    expires_in_s: float
    age_s: float
    tenant: str | None = None


class Discard(NamedTuple):
    """The decision to discard a job. With `max_age_s` of its destination, the database can check an expiry again."""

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
