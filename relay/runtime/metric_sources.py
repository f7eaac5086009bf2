"""Where the metrics of a replica get their values."""

import time
from collections import Counter
from collections.abc import Callable, Mapping
from typing import TypeVar, get_args

from relay.engine.loops import Loops
from relay.model.loop import LoopName
from relay.model.multidb import SleepState
from relay.runtime.multidb.runner import DatabaseRunner, DatabaseStatus
from relay.runtime.multidb.supervisor import DatabaseSupervisor
from relay.runtime.outbox import Outbox
from relay.runtime.process import Process
from relay.telemetry.sources import DatabaseListSources, MetricSources, OutboxSources

T = TypeVar("T")


def build_metric_sources(
    process: Process, databases: DatabaseSupervisor, *, multidb: bool, outdated: Callable[[], bool]
) -> MetricSources:
    """Returns the functions that read a replica's metrics. The list's metrics exist only with `several` databases."""
    known: dict[DatabaseRunner, OutboxSources] = {}

    def rests() -> Mapping[str, SleepState]:
        return {name: each.sleep_state for name, each in databases.by_name.items()}

    def outboxes() -> Mapping[str, OutboxSources]:
        nonlocal known
        served = databases.by_name.values()
        known = found = {each: known.get(each) or _of_database(process, each, several=multidb) for each in served}
        return {each.name: its for each, its in found.items()}

    return MetricSources(
        outboxes=outboxes,
        slots=lambda: [queue.slot_usage() for queue in process.scheduler.dispatcher.queues.values()],
        connections=lambda: process.senders.connections(waiting=process.scheduler.dispatcher.slots.waiting),
        proxy_down=lambda: process.senders.proxy_error() is not None,
        loop_lag_s=lambda: _behind_s(process.loops),
        config_outdated=outdated,
        events_lost=lambda: process.events_lost,
        database_list=_of_list(process, databases) if multidb else None,
        sleep_states=rests if process.settings.database.sleeps else None,
    )


def _of_database(process: Process, served: DatabaseRunner, *, several: bool) -> OutboxSources:
    """Returns the functions that read one database's metrics, whether it is awake or asleep."""

    def awake(read: Callable[[Outbox], T], otherwise: T) -> Callable[[], T]:
        return lambda: read(outbox) if (outbox := served.outbox) else otherwise

    def count(name: str) -> Callable[[], int]:
        return lambda: served.counts[name] + (outbox.counts()[name] if (outbox := served.outbox) else 0)

    def overdue_s() -> float:
        return min(served.poll_age_s, time.monotonic() - served.joined_s)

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
        counters=served.counters,
        leases_lost=count("leases_lost"),
        lanes_healed=count("lanes_healed"),
        loop_lag_s=behind_s,
        pool=awake(lambda each: each.database.pool_stats(), {}),
        sample=lambda: served.gauges,
        sample_age_s=sample_age_s,
        listening=awake(lambda each: each.listener.is_listening if process.settings.replica.notify else None, None),
        listen_failures=count("listen_failures"),
        notify_enabled=awake(
            lambda each: each.engine.idle_flag.is_set if process.settings.replica.notify else None, None
        ),
        clock_offset_s=awake(lambda each: each.engine.clock.offset_s, None),
        endpoints_cached=awake(lambda each: len(its.cache) if (its := each.endpoints) else 0, 0),
        endpoints_unusable=awake(lambda each: its.cache.unusable_count if (its := each.endpoints) else 0, 0),
    )


def _of_list(process: Process, databases: DatabaseSupervisor) -> DatabaseListSources:
    def states() -> Mapping[str, int]:
        possible = [each for each in get_args(DatabaseStatus) if each != "asleep" or process.settings.database.sleeps]
        return {**dict.fromkeys(possible, 0), **Counter(each.status for each in databases.by_name.values())}

    return DatabaseListSources(
        states=states,
        poll_age_s=lambda: {name: each.poll_age_s for name, each in databases.by_name.items()},
        unusable=lambda: process.directory.list_error is not None,
        invalid_rows=lambda: len(process.directory.row_errors),
        abandoned=lambda: databases.left_unfinished,
    )


def _behind_s(loops: Loops) -> list[tuple[str, float]]:
    return [(each.name, each.success_overdue_s) for each in loops]
