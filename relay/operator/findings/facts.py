"""The data, besides `Status`, from which problems are diagnosed. All timestamps come from the database clock."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Self

from relay.captures.steps import Step
from relay.captures.truncation import Subscriber
from relay.config import Settings
from relay.config.destinations import DestinationSettings
from relay.config.resolve import resolve_requests
from relay.model.captures import Capture, Declared, QueryCapture
from relay.model.destination import Destination
from relay.model.finding import Finding
from relay.model.subscription import UnlistedTopic
from relay.replay.backfills import Backfill
from relay.rules.diagnosis.backlog import JobCounts
from relay.rules.diagnosis.destination_condition import LastError
from relay.text.messages import Advice

_LIMITS = ("rate_per_s", "rate_per_s_total", "max_in_flight", "max_in_flight_total", "max_age_s", "deadline_s")
_SHARED_LIMITS = ("replica.connection_budget", "database.max_awake")


@dataclass(frozen=True, slots=True)
class ExpectedConfig:
    """The parts of this process's configuration that findings need, mainly each destination's topics and limits."""

    topics: Mapping[str, Sequence[str]]
    generation: int
    #: Limits that a finding's remedy may quote, by destination and setting name. Unset limits are omitted.
    limits: Mapping[str, Mapping[str, float]] = field(default_factory=dict)
    endpoint_topics: Sequence[str] = ()
    #: Whether the database is configured to sleep.
    sleeps: bool = False
    #: The destinations that send DELETE requests, and so may keep a copy of a captured table.
    delete_subscribers: Sequence[Subscriber] = ()
    captures: Sequence[Declared] = ()

    @classmethod
    def from_destinations(
        cls,
        destinations: Mapping[str, Destination] | Mapping[str, DestinationSettings],
        settings: Settings | None = None,
    ) -> Self:
        """Builds the expected configuration from either resolved destinations or their unresolved settings."""
        topics = {name: each.topics for name, each in destinations.items()}
        shared = {key: value for key in _SHARED_LIMITS if settings and (value := attrgetter(key)(settings))}
        # Include only an explicit value. The default depends on each replica's memory limit, which is unknown here.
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
        deleting = [each for each in subscribers if any(template.may_delete for template in each.requests)]
        if settings is None:
            return cls(topics, 0, limits, delete_subscribers=deleting)
        endpoint_topics = tuple(settings.endpoints.topics) if settings.endpoints.enabled else ()
        generation, sleeps = settings.registry.generation, settings.database.sleeps
        return cls(topics, generation, limits, endpoint_topics, sleeps, deleting, settings.declared_captures())

    @classmethod
    def from_settings(cls, settings: Settings) -> Self:
        """Builds the expected configuration from the loaded settings."""
        return cls.from_destinations(settings.destinations, settings)


@dataclass(frozen=True, slots=True)
class Registration:
    """A destination's topics, pause and failure state, as stored in outbox.destination.

    `wanted` lists the topics that running replicas are configured with, but that were not registered when those
    replicas last checked.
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
    #: Start times of the last successful request with a normal response, and of the last one that returned a web page.
    plain_at: datetime | None = None
    page_at: datetime | None = None


@dataclass(frozen=True, slots=True)
class MissingTopic:
    """A topic that is configured for endpoints, but is not routed to them; see finding_catalog.sql.

    `generation` is the `registry.generation` with which the endpoint topic catalog was last synced.
    """

    name: str
    since: datetime | None
    generation: int


@dataclass(frozen=True, slots=True)
class ExampleJobs:
    """The jobs that a destination's findings cite as examples; see finding_jobs.sql.

    `failure` is the last error of the failing job, and `death` is the last error of the dead letter.
    """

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
    """The topics of a destination's pending retries; see finding_topics.sql.

    `other_at` is the time of the destination's last delivery with any other topic.
    """

    topics: Sequence[str] = ()
    other_at: datetime | None = None


@dataclass(frozen=True, slots=True)
class RetryCount:
    """Counts of a destination's pending retries and of their entities. If `more` is true, both are lower bounds."""

    jobs: int = 0
    entities: int = 0
    more: bool = False


@dataclass(frozen=True, slots=True)
class FindingFacts:
    """The data from which problems are diagnosed. Most of the scalar fields come from finding_outbox.sql."""

    now: datetime
    sampled_at: datetime | None
    unrouted_topic: str | None
    unrouted_since: datetime | None
    endpoints_due_since: datetime | None
    expected: ExpectedConfig
    registry: Mapping[str, Registration]
    #: Destinations that are configured on a replica or in `expected`, but are not registered.
    unregistered: frozenset[str]
    jobs: Mapping[str, ExampleJobs]
    captures: Sequence[Capture]
    #: One message per problem with the relay's tables that prevents a replica from running.
    table_problems: Sequence[Advice]
    #: The findings that each replica reports about itself, by replica name.
    replica_findings: Mapping[str, Sequence[Finding]]
    #: Job counts by destination from the last full backlog count. Empty if no complete count is available.
    full_counts: Mapping[str, JobCounts]
    #: Seconds between periodic checks of a sleeping database (or between `--until-idle` runs), by destination. The key
    #: `ep.*` covers all endpoints.
    visited_every_s: Mapping[str, float] = field(default_factory=dict)
    visited_at: datetime | None = None
    visit_s: float | None = None
    #: When the next timer is due. The `timer_*` fields describe the first timer that failed to fire and was set aside.
    next_timer_at: datetime | None = None
    timer_failed_at: datetime | None = None
    timer_topic: str | None = None
    timer_error: str | None = None
    failing_topics: Mapping[str, FailingTopics] = field(default_factory=dict)
    retries: Mapping[str, RetryCount] = field(default_factory=dict)
    #: The backfills that have not ended, by destination. They are read only while a destination is paused.
    backfills: Mapping[str, Backfill] = field(default_factory=dict)
    missing_topics: Sequence[MissingTopic] = ()
    #: The topics whose jobs have waited for longer than a running replica takes to find them, by destination.
    unlisted: Mapping[str, Sequence[UnlistedTopic]] = field(default_factory=dict)
    #: Captures whose table was truncated, unless the operator has dismissed the TRUNCATE.
    truncated: Sequence[Capture] = ()
    #: The declared captures that `relay sync` would have to apply.
    unapplied_captures: Sequence[Step] = ()
    query_captures: Sequence[QueryCapture] = ()
    #: Whether the server or database is read-only by default.
    read_only: bool = False

    def age_s(self, at: datetime | None) -> float:
        """Returns the seconds elapsed since `at`, or 0 if `at` is None."""
        return (self.now - at).total_seconds() if at else 0.0

    def time_ago(self, age_s: float) -> datetime | None:
        """Returns the time `age_s` seconds ago, or None on overflow (a producer's `created_at` before the year 1)."""
        try:
            return self.now - timedelta(seconds=age_s)
        except OverflowError:
            return None
