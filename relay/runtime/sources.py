"""Where the metrics of a replica get their values."""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import get_args

from relay.runtime.loops import Loops
from relay.runtime.member import State
from relay.runtime.members import Members
from relay.runtime.outbox.outbox import Outbox
from relay.runtime.process import Process
from relay.telemetry.sources import ListSources, OutboxSources, Slots, Sources


def sources(process: Process, served: Outbox | Members, *, outdated: Callable[[], bool]) -> Sources:
    """Returns the sources of a replica that serves a single database, or several."""
    known: dict[Outbox, OutboxSources] = {}

    def outboxes() -> Mapping[str, OutboxSources | None]:
        nonlocal known
        found = {"": served} if isinstance(served, Outbox) else {name: m.outbox for name, m in served.by_name.items()}
        known = {each: known.get(each) or _of_outbox(process, each) for each in found.values() if each is not None}
        return {name: None if each is None else known[each] for name, each in found.items()}

    def slots() -> list[Slots]:
        owner = served.pipeline.configured if isinstance(served, Outbox) else process.junction
        return [queue.slots() for queue in owner.dispatcher.queues.values()] if owner else []

    return Sources(
        outboxes=outboxes,
        slots=slots,
        connections=lambda: process.senders.connections(waiting=process.configured_budgets.slots.rule.waiting),
        behind_s=lambda: _behind_s(process.loops),
        outdated=outdated,
        events_lost=lambda: process.tally.events_lost,
        databases=_of_list(process, served) if isinstance(served, Members) else None,
    )


def _of_outbox(process: Process, outbox: Outbox) -> OutboxSources:
    pipeline, maintenance, endpoints = outbox.pipeline, outbox.maintenance, outbox.pipeline.endpoints
    return OutboxSources(
        tally=outbox.tally,
        leases_lost=lambda: pipeline.leases.lost,
        lanes_healed=lambda: maintenance.sweeper.repaired,
        behind_s=lambda: _behind_s(outbox.loops),
        pool=outbox.database.pool,
        sample=lambda: maintenance.sampler.gauges,
        sample_age_s=lambda: maintenance.sampler.age_s,
        listening=lambda: outbox.listener.hears if process.settings.replica.notify else None,
        listen_failures=lambda: outbox.listener.failures,
        clock_offset_s=lambda: outbox.clock.offset_s,
        endpoints_cached=lambda: len(endpoints.cache) if endpoints else 0,
        endpoints_unusable=lambda: endpoints.cache.unusable if endpoints else 0,
    )


def _of_list(process: Process, members: Members) -> ListSources:
    def states() -> Mapping[str, int]:
        return {**dict.fromkeys(get_args(State), 0), **Counter(each.state for each in members.by_name.values())}

    return ListSources(
        states=states,
        looked_age_s=lambda: {name: each.looked_age_s for name, each in members.by_name.items()},
        unusable=lambda: process.directory.list_fault is not None,
        refused_rows=lambda: len(process.directory.row_faults),
        abandoned=lambda: members.left_unfinished,
    )


def _behind_s(loops: Loops) -> list[tuple[str, float]]:
    return [(each.name, each.behind_s) for each in loops]
