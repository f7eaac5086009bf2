"""Where the metrics of a replica get their values."""

import time
from collections import Counter
from collections.abc import Callable, Mapping
from typing import TypeVar, get_args

from relay.engine.loops import Loops
from relay.model.databases import Rest
from relay.model.loop import LoopName
from relay.runtime.databases.served import Condition, ServedDatabase
from relay.runtime.databases.served_list import ServedDatabases
from relay.runtime.outbox import Outbox
from relay.runtime.process import Process
from relay.telemetry.sources import ListSources, OutboxSources, Sources

T = TypeVar("T")


def sources(process: Process, databases: ServedDatabases, *, several: bool, outdated: Callable[[], bool]) -> Sources:
    """Returns the functions that read a replica's metrics. The list's metrics exist only with `several` databases."""
    known: dict[ServedDatabase, OutboxSources] = {}

    def rests() -> Mapping[str, Rest]:
        return {name: each.rest for name, each in databases.by_name.items()}

    def outboxes() -> Mapping[str, OutboxSources]:
        nonlocal known
        served = databases.by_name.values()
        known = found = {each: known.get(each) or _of_database(process, each, several=several) for each in served}
        return {each.name: its for each, its in found.items()}

    return Sources(
        outboxes=outboxes,
        slots=lambda: [queue.slots() for queue in process.scheduler.dispatcher.queues.values()],
        connections=lambda: process.senders.connections(waiting=process.scheduler.dispatcher.slots.waiting),
        proxy_down=lambda: process.senders.proxy_fault() is not None,
        behind_s=lambda: _behind_s(process.loops),
        outdated=outdated,
        events_lost=lambda: process.events_lost,
        databases=_of_list(process, databases) if several else None,
        rests=rests if process.settings.database.sleeps else None,
    )


def _of_database(process: Process, served: ServedDatabase, *, several: bool) -> OutboxSources:
    """Returns the functions that read one database's metrics, whether it is awake or asleep."""

    def awake(read: Callable[[Outbox], T], otherwise: T) -> Callable[[], T]:
        return lambda: read(outbox) if (outbox := served.outbox) else otherwise

    def count(name: str) -> Callable[[], int]:
        return lambda: served.counts[name] + (outbox.counts()[name] if (outbox := served.outbox) else 0)

    def overdue_s() -> float:
        return min(served.looked_age_s, time.monotonic() - served.joined_s)

    def sample_age_s() -> float:
        """The age of the sample. While the database sleeps, it is 0 until a visit is overdue."""
        return max(overdue_s(), outbox.sampler.age_s if (outbox := served.outbox) else 0.0)

    def behind_s() -> list[tuple[str, float]]:
        if outbox := served.outbox:
            return _behind_s(outbox.loops)
        # The alert RelayDatabaseUnread does not cover a single database that never sleeps. So its loop "scout" is
        # reported as late, which fires RelayNoProgress.
        return [] if several or served.section.sleeps else [(LoopName.POLL.value, overdue_s())]

    return OutboxSources(
        tally=served.tally,
        leases_lost=count("leases_lost"),
        lanes_healed=count("lanes_healed"),
        behind_s=behind_s,
        pool=awake(lambda each: each.database.pool(), {}),
        sample=lambda: served.gauges,
        sample_age_s=sample_age_s,
        listening=awake(lambda each: each.listener.hears if process.settings.replica.notify else None, None),
        listen_failures=count("listen_failures"),
        flag_raised=awake(lambda each: each.engine.flag.raised if process.settings.replica.notify else None, None),
        clock_offset_s=awake(lambda each: each.engine.clock.offset_s, None),
        endpoints_cached=awake(lambda each: len(its.cache) if (its := each.endpoints) else 0, 0),
        endpoints_unusable=awake(lambda each: its.cache.unusable if (its := each.endpoints) else 0, 0),
    )


def _of_list(process: Process, databases: ServedDatabases) -> ListSources:
    def states() -> Mapping[str, int]:
        possible = [each for each in get_args(Condition) if each != "asleep" or process.settings.database.sleeps]
        return {**dict.fromkeys(possible, 0), **Counter(each.condition for each in databases.by_name.values())}

    return ListSources(
        states=states,
        looked_age_s=lambda: {name: each.looked_age_s for name, each in databases.by_name.items()},
        unusable=lambda: process.directory.list_fault is not None,
        refused_rows=lambda: len(process.directory.row_faults),
        abandoned=lambda: databases.left_unfinished,
    )


def _behind_s(loops: Loops) -> list[tuple[str, float]]:
    return [(each.name, each.behind_s) for each in loops]
