"""`relay route`: routes unrouted jobs to the destinations that now subscribe to their topics."""

import asyncio
import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

from relay.database.bisect import apply_skipping_locked
from relay.database.connection.pool import Database
from relay.database.wake import notify_replicas
from relay.errors import RelayError, StoppedError
from relay.model.endpoints import ALL_ENDPOINTS, is_endpoint
from relay.operator.jobs.search import executor
from relay.operator.progress import ProgressCallback, no_progress
from relay.replay.backfills import Backfill

# How many rows one statement scans. Each row can become one job for each subscriber of its topic.
_BATCH_SIZE = 100


@dataclass(slots=True)
class Topic:
    """How many of the unrouted jobs have a topic, and which destinations now subscribe to it."""

    jobs: int
    destinations: Sequence[str]


@dataclass(slots=True)
class Routed:
    """The number of unrouted jobs that were routed, or that would be.

    `routed` jobs have subscribers, `unrouted` jobs have none. `destinations` counts the jobs for each destination.
    `left` jobs have subscribers but stay unrouted, because they or earlier jobs of their entity are locked. `topics`
    groups all other jobs by topic.
    """

    dry_run: bool
    routed: int = 0
    unrouted: int = 0
    left: int = 0
    destinations: dict[str, int] = field(default_factory=dict)
    topics: dict[str, Topic] = field(default_factory=dict)

    def add(self, topic: str, destinations: Sequence[str]) -> None:
        """Counts one job that these destinations get. All endpoints count as one, `ep.*`."""
        destinations = [ALL_ENDPOINTS if is_endpoint(name) else name for name in destinations]
        self.routed += bool(destinations)
        self.unrouted += not destinations
        for name in destinations:
            self.destinations[name] = self.destinations.get(name, 0) + 1
        known = self.topics.get(topic)
        self.topics[topic] = Topic(1 + (known.jobs if known else 0), list(dict.fromkeys(destinations)))


class _Unrouted(NamedTuple):
    """An unrouted job. `subscribers` is None if its topic was not selected.

    Routing discards a job that is `in_catalog` and has no subscriber, as its INSERT would.
    """

    id: int
    topic: str
    entity_key: str | None
    subscribers: list[str] | None
    in_catalog: bool


async def route(
    database: Database,
    report: Routed,
    *,
    actor: str,
    topic: str | None = None,
    why: str | None = None,
    limit: int | None = None,
    after: int = 0,
    max_batches: int | None = None,
    stop: asyncio.Event | None = None,
    progress: ProgressCallback = no_progress,
) -> int | None:
    """Routes unrouted jobs in the order of their ids. `topic` is a topic or a pattern, as in a subscription.

    The first subscriber gets the row itself, and the others get copies with new ids. A locked job stays unrouted, and
    so do the later jobs of its entity: their copies would otherwise have lower ids than its own. `report` counts the
    jobs so far; if it is a dry run, nothing changes. It ends once `most` jobs or a few more are routed. Raises
    StoppedError after `stop` is set; jobs routed before that stay routed.

    If it stops after `most` jobs or `most_steps`, it returns the id `after` which the next call can continue; that
    passes no locked job. A change may continue there only while the `subscriptions` are the same, or it could route a
    job before an earlier one of its entity.
    """
    locked, began = list[_Unrouted](), after

    def stays(job: _Unrouted) -> bool:
        return any(job.id == each.id or job.entity_key == each.entity_key is not None for each in locked)

    async def route_some(some: Sequence[_Unrouted], *, wait_for_locks: bool) -> list[tuple[int, list[str]]]:
        ids = [job.id for job in some if not stays(job)]
        async with database.transaction(wait_for_locks=wait_for_locks) as transaction:
            # In each transaction, since a backfill may begin between two, and waits for those that are open.
            backfills = [row.into(Backfill) for row in await transaction.fetch("backfills", {})]
            if names := [each.destination for each in backfills if not each.ended]:
                raise RelayError(
                    f"jobs cannot be routed during the backfill of {', '.join(names)}; try again when it finishes"
                )
            rows = await transaction.fetch("route", {"ids": ids, "actor": actor, "why": why})
        await notify_replicas(database, (name for _, names in rows for name in names))
        return [(job_id, destinations) for job_id, destinations in rows]

    await _take_skipped(database, dry_run=report.dry_run)
    total = None if progress is no_progress else await _total(database)
    examined = 0
    for _ in count() if max_batches is None else range(max_batches):
        [found] = await database.transact(("routable", {"after": after, "topic": topic, "batch_size": _BATCH_SIZE}))
        scanned = [row.into(_Unrouted, subscribers=row.names) for row in found]
        wanted = [job for job in scanned if job.subscribers or (job.subscribers == [] and job.in_catalog)]
        routed = {job.id: job.subscribers or [] for job in wanted}
        if not report.dry_run:
            routed = dict(await apply_skipping_locked(wanted, route_some, locked))
        _count(report, scanned, routed, stays)
        examined += len(scanned)
        progress("jobs examined", examined, total)
        if len(scanned) < _BATCH_SIZE:
            return None
        after = scanned[-1].id
        if limit is not None and report.routed >= limit:
            break
        if stop is not None and stop.is_set():
            raise StoppedError(
                "interrupted; the remaining jobs are still unrouted; run the same command again to continue"
            )
    return began if locked else after


async def subscription_digest(database: Database) -> str:
    """Returns a digest of what decides whether a job stays unrouted: the destinations' topics, and the catalogue."""
    registry, catalogue = await database.transact(("registry", {}), ("routed_topics", {}))
    topics = [(row.name, row.topics, row.retired) for row in registry], sorted(row.name for row in catalogue)
    return hashlib.sha256(repr(topics).encode()).hexdigest()


async def _total(database: Database) -> int | None:
    """Returns the number of unrouted jobs, if one step can count them."""
    [(jobs,)] = await database.fetch("unrouted", {"cap": executor.BATCH_SIZE})
    return int(jobs) if jobs < executor.BATCH_SIZE else None


def _count(
    report: Routed, scanned: Sequence[_Unrouted], routed: Mapping[int, list[str]], stays: Callable[[_Unrouted], bool]
) -> None:
    for job in scanned:
        if job.id in routed or job.subscribers == []:
            report.add(job.topic, routed.get(job.id, []))
        elif job.subscribers:
            report.left += stays(job)


async def _take_skipped(database: Database, *, dry_run: bool) -> None:
    """Sets the status `unrouted` on the jobs whose INSERT fired no trigger, as a replica would."""
    while not dry_run and await database.transact(("route_skipped", {"batch_size": _BATCH_SIZE})) != [[(0,)]]:
        pass
