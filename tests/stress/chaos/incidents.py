"""Incidents: failures that persist until they are repaired. Most have a destination or topic of the same name."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

#: The destination and the endpoint that never fail.
STEADY, STEADY_ENDPOINT = "steady", "endpoint-steady"
#: Special value of `Incident.status`: the receiver does not respond within the deadline.
HANGS = 0
#: The topic whose jobs fail in the incident `bad_topic`.
BAD = "bad_topic.bad"

_FAILING = ("destination_failing", "jobs_failing")
_RETRY = (("resume", "--now", "{name}"), ("job", "retry", "--destination={name}", "--yes"))


@dataclass(frozen=True)
class Incident:
    """A persistent failure. A finding with one of `codes` must report it, and the `remedy` commands must end it.

    An incident that affects jobs and has no remedy must recover automatically.

    During the incident, the receiver responds with `status`. `one_database` limits that response to the jobs
    of a single database, `bad_topic` to the jobs of that topic, and `per_s` to requests above that rate.
    """

    name: str
    codes: tuple[str, ...]
    remedy: tuple[tuple[str, ...], ...] = ()
    status: int | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    one_database: bool = False
    bad_topic: str | None = None
    per_s: int | None = None
    #: If the incident's jobs are inserted in bursts, the topic of each job in a burst.
    burst: tuple[str, ...] = ()
    #: Whether the incident affects the jobs of a destination or topic. Other incidents start after the random faults.
    has_jobs: bool = True
    #: Whether timer-driven early tries are enough to recover from the incident.
    has_timed_tries: bool = False

    @property
    def is_outage(self) -> bool:
        """Whether the receiver fails all jobs of a database, and recovery relies on early tries alone."""
        return self.codes == _FAILING and not self.remedy

    def spares(self, topic: str) -> bool:
        """Whether jobs with this topic are healthy, and must therefore be delivered during the incident."""
        return self.per_s is not None or self.bad_topic not in {None, topic}

    def fits(self, features: Collection[str]) -> bool:
        """Whether the incident can occur in an installation with these features."""
        if self.name == "misconfigured":
            return "until_idle" not in features
        return "databases" in features or not (self.one_database or self.name == "silent")


INCIDENTS = {
    each.name: each
    for each in (
        Incident("down", _FAILING, status=503, has_timed_tries=True),
        Incident("held", _FAILING, _RETRY, 429, {"Retry-After": "3600"}),
        Incident("refusing", _FAILING, status=401, has_timed_tries=True),
        Incident("hanging", _FAILING, status=HANGS),
        Incident("partial", _FAILING, status=500, one_database=True),
        # The first burst exceeds the receiver's capacity per second, and the second burst opens the circuit breaker.
        Incident("small_receiver", (), status=429, per_s=20, burst=("small_receiver",) * 30),
        # Only a successful retry shows that a topic works again, which can take an hour with a large `retry_base_s`.
        # The healthy job is not last in its burst, because a probe sends the newest job and would find it without
        # sifting.
        Incident("bad_topic", _FAILING, _RETRY, 500, bad_topic=BAD, burst=(*[BAD] * 23, "bad_topic", BAD)),
        Incident("fatal", ("dead_letters",), (("dead", "redrive", "--destination={name}", "--force", "--yes"),), 422),
        Incident("paused", ("destination_paused",), (("resume", "{name}"),)),
        Incident("unrouted", ("jobs_unrouted",), (("sync",), ("route",))),
        # `silent` freezes a database server. `misconfigured` gives one replica an invalid config file.
        Incident("silent", ("database_unavailable",), has_jobs=False),
        Incident("misconfigured", ("configuration_refused",), has_jobs=False),
    )
}
