"""When each part of an outbox starts after its database has woken."""

from relay.model.loop import LoopName

#: A database falls asleep only when each of these loops has had a step, and has nothing more to do.
MAINTENANCE_LOOPS = (
    LoopName.RECLAIM,
    LoopName.REPAIR,
    LoopName.EXPIRE,
    LoopName.SCAN,
    LoopName.ROUTE,
    LoopName.RETAIN,
    LoopName.REPLAY,
    LoopName.ENDPOINT_REPAIR,
    LoopName.ENDPOINT_CHORES,
    LoopName.ENDPOINT_LAPSE,
    LoopName.ENDPOINT_ERASURE,
    LoopName.REGISTRY,
)

# The first job must not wait behind statements that deliver nothing.
_FIRST_JOB_S = 0.3
#: The maintenance loops start one by one, because several waiting statements would make the pool open a second
#: connection. A database that is awake only briefly takes no sample of the gauges until it falls asleep.
LOOP_DELAYS_S: dict[str, float] = {
    **{name: _FIRST_JOB_S + 0.02 * position for position, name in enumerate(MAINTENANCE_LOOPS)},
    LoopName.SAMPLE: 5.0,
}
#: The delay of LISTEN, which needs a second connection. A database that wakes for one job while others wait to wake is
#: asleep again by then.
LISTEN_DELAY_S = 1.0
#: The delay of the fingerprints, by which replicas compare their configurations. They cost more than the rest of a
#: waking, and a disagreement is only reported after ten minutes.
FINGERPRINT_DELAY_S = 60.0
