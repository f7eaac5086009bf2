"""Counts the jobs that are still waiting when `relay sync` removes their topic."""

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.model.endpoints import ALL_ENDPOINTS
from relay.operator.jobs.search.executor import Budget, Search
from relay.operator.jobs.search.plan import Facts, plan
from relay.operator.jobs.search.query import WAITING, JobQuery
from relay.operator.jobs.selection import Selection
from relay.rules.matching.listing import Listing
from relay.rules.matching.topics import matches
from relay.text.counts import format_topics, pluralize
from relay.text.escaping import printable

#: The number of batches of a destination's waiting jobs that a count scans.
MAX_BATCHES = 20


@dataclass(frozen=True, slots=True)
class RemovedTopicJobs:
    """The number of waiting jobs for each topic that a destination's configuration no longer lists.

    If `complete` is false, the count stopped early, so the numbers are lower bounds and topics may be missing.
    `draining` is true if the destination has no topics left, in which case replicas still send the jobs.
    """

    destination: str
    topics: dict[str, int]
    complete: bool
    draining: bool

    @property
    def message(self) -> str:
        """A message with the number of jobs and what will happen to them."""
        subject = "endpoints have" if self.destination == ALL_ENDPOINTS else f"{self.destination} has"
        if self.topics:
            total = sum(self.topics.values())
            jobs = pluralize(total, "waiting job", cap=None if self.complete else total)
            found = f"{subject} {jobs} with {printable(format_topics(list(self.topics)))}"
        else:
            found = f"{subject} too many waiting jobs to check, and some may have a removed topic"
        if self.draining:
            return f"{found}; replicas still send these jobs, because the destination has no topics left"
        return (
            f"{found}; once no replica lists their topic, these jobs become dead letters and can block their entities, "
            "so keep the topic in the configuration until they finish"
        )


async def count_removed_topic_jobs(
    database: Database, removed: Mapping[str, Collection[str]], listing: Listing
) -> list[RemovedTopicJobs]:
    """Counts the waiting jobs that match the `removed` patterns of each destination, but not its new `listing`.

    Destinations that are known to have no such jobs are omitted. This only reads jobs, so it also suits a dry run.
    """
    counts = [await _count(database, name, patterns, listing.get(name, ())) for name, patterns in removed.items()]
    return [each for each in counts if each.topics or not each.complete]


async def _count(
    database: Database, destination: str, removed: Collection[str], listed: Collection[str]
) -> RemovedTopicJobs:
    query = JobQuery(Selection(destination=destination), WAITING)
    search, jobs = Search(database, plan(query, Facts()), Budget(max_batches=MAX_BATCHES)), Counter[str]()
    async for ids in search.batches():
        jobs.update({row.topic: row.jobs for row in await database.fetch("removed_topic_jobs", {"ids": ids})})
    return RemovedTopicJobs(
        destination,
        {topic: jobs[topic] for topic in sorted(jobs) if matches(removed, topic) and not matches(listed, topic)},
        complete=search.cursor is None,
        draining=not listed and destination != ALL_ENDPOINTS,
    )
