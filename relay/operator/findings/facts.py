"""What the findings are made from, beside a `Status`. All times are the database's."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Self

from relay.config import Settings
from relay.model.capture import Capture
from relay.model.finding import Finding
from relay.rules.diagnosis.destination_condition import LastError


@dataclass(frozen=True, slots=True)
class Expected:
    """What the configuration of the reading process wants registered: the topics of each destination."""

    topics: Mapping[str, Sequence[str]]
    generation: int

    @classmethod
    def by(cls, settings: Settings) -> Self:
        """Returns what these settings want."""
        return cls({name: each.topics for name, each in settings.destinations.items()}, settings.registry.generation)


@dataclass(frozen=True, slots=True)
class Registration:
    """A row of outbox.destination."""

    topics: Sequence[str]
    generation: int
    synced_at: datetime
    paused_at: datetime | None
    paused_until: datetime | None
    failing: bool
    failing_why: str | None


@dataclass(frozen=True, slots=True)
class NamedJobs:
    """The jobs of one destination that finding_jobs.sql has chosen, and the last errors of two of them."""

    failing_id: int | None = None
    failing_attempts: int | None = None
    failing_since: datetime | None = None
    failure: LastError | None = None
    dead_id: int | None = None
    dead_since: datetime | None = None
    death: LastError | None = None
    lease_end: datetime | None = None


@dataclass(frozen=True, slots=True)
class Facts:
    """The first five fields and the last two are those of finding_outbox.sql."""

    now: datetime
    sampled_at: datetime | None
    unrouted_topic: str | None
    unrouted_since: datetime | None
    endpoints_due_since: datetime | None
    expected: Expected
    registry: Mapping[str, Registration]
    #: The names that a replica or `expected` has, and the registry lacks.
    unregistered: frozenset[str]
    jobs: Mapping[str, NamedJobs]
    captures: Sequence[Capture]
    #: A sentence for each problem of the relay's tables that stops a replica.
    table_problems: Sequence[str]
    #: What each replica reports about itself.
    reported: Mapping[str, Sequence[Finding]]
    visited_at: datetime | None = None
    visit_s: float | None = None

    def age_s(self, at: datetime | None) -> float:
        """The seconds since a time; 0 for None."""
        return (self.now - at).total_seconds() if at else 0.0

    def before(self, age_s: float) -> datetime | None:
        """The time so many seconds ago; None if a producer's `created_at` lies before the year 1."""
        try:
            return self.now - timedelta(seconds=age_s)
        except OverflowError:
            return None
