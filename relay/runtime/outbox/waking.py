"""When each part of an outbox starts after its database has woken."""

from relay.model.loop import LoopName

#: A database falls asleep only when each of these loops has had a step, and has nothing more to do.
CHORES = (
    LoopName.RECLAIM,
    LoopName.HEAL,
    LoopName.EXPIRE,
    LoopName.SCAN,
    LoopName.ROUTE,
    LoopName.RETAIN,
    LoopName.REPLAY,
    LoopName.ENDPOINT_HEAL,
    LoopName.ENDPOINT_CHORES,
    LoopName.ENDPOINT_LAPSE,
    LoopName.ENDPOINT_ERASURE,
    LoopName.REGISTRY,
)

# The first job must not wait behind statements that deliver nothing.
_FIRST_JOB_S = 0.3
#: The chores start one by one, since a line of them would make the pool open a second connection. A short stay takes
#: only its last sample.
LOOPS_AFTER_S: dict[str, float] = {
    **{name: _FIRST_JOB_S + 0.02 * place for place, name in enumerate(CHORES)},
    LoopName.SAMPLE: 5.0,
}
#: A database that has one job while others wait for its place is asleep again by then, and has needed one connection.
LISTEN_AFTER_S = 1.0
#: A fingerprint costs a replica more than the rest of a waking, and only a disagreement of ten minutes is reported.
FINGERPRINT_AFTER_S = 60.0
