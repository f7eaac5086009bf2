"""What the findings are made from, beside a `Status`. All times are the database's."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Self

from relay.captures.truncation import Subscriber
from relay.config import Settings
from relay.config.destinations import DestinationSettings
from relay.config.resolve import resolve_requests
from relay.model.captures import Capture
from relay.model.destination import Destination
from relay.model.finding import Finding
from relay.replay.backfills import Backfill
from relay.rules.diagnosis.backlog import JobCounts
from relay.rules.diagnosis.destination_condition import LastError
from relay.text.messages import Advice

_LIMITS = ("rate_per_s", "rate_per_s_total", "max_in_flight", "max_in_flight_total", "max_age_s", "deadline_s")
_SHARED_LIMITS = ("replica.connection_budget", "database.max_awake")


@dataclass(frozen=True, slots=True)
class ExpectedConfig:
    """The configuration of the process that reads the findings: each destination's topics and limits."""

    topics: Mapping[str, Sequence[str]]
    generation: int
    #: By destination and setting, those that a remedy may name. A limit that is not set is left out.
    limits: Mapping[str, Mapping[str, float]] = field(default_factory=dict)
    endpoint_topics: Sequence[str] = ()
    #: Whether the database is configured to sleep.
    sleeps: bool = False
    #: The destinations that send DELETE requests, and so may keep a copy of a captured table.
    delete_subscribers: Sequence[Subscriber] = ()

    @classmethod
    def from_destinations(
        cls,
        destinations: Mapping[str, Destination] | Mapping[str, DestinationSettings],
        settings: Settings | None = None,
    ) -> Self:
        """Returns the values of these destinations, which may be resolved or as the file has them."""
        topics = {name: each.topics for name, each in destinations.items()}
        shared = {key: value for key in _SHARED_LIMITS if settings and (value := attrgetter(key)(settings))}
        # The default depends on each replica's memory limit, which the reader of the findings does not know.
        if settings and (payload_bytes := settings.replica.explicit_payload_budget):
            shared["replica.payload_budget_bytes"] = payload_bytes
        limits = {
            name: shared | {key: value for key in _LIMITS if (value := getattr(each, key)) is not None}
            for name, each in destinations.items()
        }
        subscribers = [
            Subscriber(name, each.topics, each.requests if isinstance(each, Destination) else resolve_requests(each))
            for name, each in destinations.items()
        ]
        deleting = [each for each in subscribers if any(form.may_delete for form in each.requests)]
        if settings is None:
            return cls(topics, 0, limits, delete_subscribers=deleting)
        endpoint_topics = tuple(settings.endpoints.topics) if settings.endpoints.enabled else ()
        return cls(topics, settings.registry.generation, limits, endpoint_topics, settings.database.sleeps, deleting)

    @classmethod
    def from_settings(cls, settings: Settings) -> Self:
        """Returns the values of these settings."""
        return cls.from_destinations(settings.destinations, settings)


@dataclass(frozen=True, slots=True)
class Registration:
    """A destination's topics, pause and failure state, as outbox.destination has them.

    `wanted` are the topics that running replicas have, and did not find there when they last looked.
    """

    topics: Sequence[str]
    generation: int
    synced_at: datetime
    paused_at: datetime | None
    paused_until: datetime | None
    failing: bool
    failing_why: str | None
    wanted: Sequence[str] = ()
    delivered_at: datetime | None = None
    #: When the last request began whose success was plain, and the last whose success was a web page.
    plain_at: datetime | None = None
    page_at: datetime | None = None


@dataclass(frozen=True, slots=True)
class MissingTopic:
    """A configured endpoint topic that the catalog of this `generation` does not route; see finding_catalog.sql."""

    name: str
    since: datetime | None
    generation: int


@dataclass(frozen=True, slots=True)
class ExampleJobs:
    """The jobs of one destination that finding_jobs.sql has chosen, and the last errors of two of them."""

    failing_id: int | None = None
    failing_attempts: int | None = None
    failing_since: datetime | None = None
    failure: LastError | None = None
    dead_id: int | None = None
    dead_since: datetime | None = None
    death: LastError | None = None
    lease_end: datetime | None = None
    retry_at: datetime | None = None


@dataclass(frozen=True, slots=True)
class FailingTopics:
    """The topics of a destination's waiting retries, and when it last delivered another; see finding_topics.sql."""

    topics: Sequence[str] = ()
    other_at: datetime | None = None


@dataclass(frozen=True, slots=True)
class RetryCount:
    """The pending retries of a destination, and their entities; see timeline_retries.sql."""

    jobs: int = 0
    entities: int = 0
    more: bool = False


@dataclass(frozen=True, slots=True)
class FindingFacts:
    """What the rules of the findings read. The first four fields and the last two come from finding_outbox.sql."""

    now: datetime
    sampled_at: datetime | None
    unrouted_topic: str | None
    unrouted_since: datetime | None
    endpoints_due_since: datetime | None
    expected: ExpectedConfig
    registry: Mapping[str, Registration]
    #: The names that a replica or `expected` has, and the registry lacks.
    unregistered: frozenset[str]
    jobs: Mapping[str, ExampleJobs]
    captures: Sequence[Capture]
    #: A sentence for each problem of the relay's tables that stops a replica.
    table_problems: Sequence[Advice]
    #: What each replica reports about itself.
    replica_findings: Mapping[str, Sequence[Finding]]
    #: The jobs of each destination in a complete count; empty without one.
    full_counts: Mapping[str, JobCounts]
    #: How long the jobs of each destination may wait for a visit or a run; `ep.*` stands for the endpoints.
    visited_every_s: Mapping[str, float] = field(default_factory=dict)
    visited_at: datetime | None = None
    visit_s: float | None = None
    #: The time of the first timer that can fire, and the first one that was set aside; from finding_outbox.sql.
    next_timer_at: datetime | None = None
    timer_failed_at: datetime | None = None
    timer_topic: str | None = None
    timer_error: str | None = None
    failing_topics: Mapping[str, FailingTopics] = field(default_factory=dict)
    retries: Mapping[str, RetryCount] = field(default_factory=dict)
    #: The backfills that have not ended, by destination. They are read only while a destination is paused.
    backfills: Mapping[str, Backfill] = field(default_factory=dict)
    missing_topics: Sequence[MissingTopic] = ()
    #: The captures with a TRUNCATE that has not been dismissed.
    truncated: Sequence[Capture] = ()

    def age_s(self, at: datetime | None) -> float:
        """The seconds since a time; 0 for None."""
        return (self.now - at).total_seconds() if at else 0.0

    def time_ago(self, age_s: float) -> datetime | None:
        """The time so many seconds ago; None if a producer's `created_at` lies before the year 1."""
        try:
            return self.now - timedelta(seconds=age_s)
        except OverflowError:
            return None
