"""Where the metrics of a replica get their values."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from relay.pipeline.endpoints.cache import EndpointCache
from relay.pipeline.queue import DestinationQueue
from relay.runtime.outbox.outbox import Outbox
from relay.runtime.process import Process
from relay.telemetry.instruments import Sources


def sources(process: Process, outboxes: Callable[[], Sequence[Outbox]], *, outdated: Callable[[], bool]) -> Sources:
    """Returns the sources of all `outboxes` together."""

    def queues() -> Mapping[str, DestinationQueue]:
        return (
            process.junction.dispatcher if process.junction else outboxes()[0].pipeline.configured.dispatcher
        ).queues

    def behind_s() -> list[tuple[str, float]]:
        most: dict[str, float] = {}
        for loop in [*(loop for each in outboxes() for loop in each.loops), *process.loops]:
            most[loop.name] = max(most.get(loop.name, 0.0), loop.behind_s)
        return list(most.items())

    def pool() -> Mapping[str, int]:
        total = Counter[str]()
        for each in outboxes():
            total.update(each.database.pool())
        return total

    def clock_offset_s() -> float | None:
        return max((found for each in outboxes() if (found := each.clock.offset_s) is not None), key=abs, default=None)

    def caches() -> list[EndpointCache]:
        return [each.pipeline.endpoints.cache for each in outboxes() if each.pipeline.endpoints]

    return Sources(
        tally=process.tally,
        leases_lost=lambda: sum(each.pipeline.leases.lost for each in outboxes()),
        lanes_healed=lambda: sum(each.maintenance.sweeper.repaired for each in outboxes()),
        slots=lambda: [queue.slots() for queue in queues().values()],
        connections=lambda: process.senders.connections(waiting=process.configured_budgets.slots.rule.waiting),
        behind_s=behind_s,
        pool=pool,
        sample=lambda: [] if process.junction else outboxes()[0].maintenance.sampler.gauges,
        sample_age_s=lambda: max((each.maintenance.sampler.age_s for each in outboxes()), default=0.0),
        outdated=outdated,
        listening=lambda: all(each.listener.hears for each in outboxes()) if process.settings.replica.notify else None,
        listen_failures=lambda: sum(each.listener.failures for each in outboxes()),
        clock_offset_s=clock_offset_s,
        endpoints_cached=lambda: sum(map(len, caches())),
        endpoints_unusable=lambda: sum(each.unusable for each in caches()),
    )
