"""Database access for outbox.replica: writes this replica's row, and reads the rows of the other live replicas."""

import time
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from relay import __version__
from relay.database.connection.pool import Database
from relay.database.statements import as_jsonb
from relay.database.wake import notify_replicas
from relay.engine.fleet.fingerprints import Fingerprints
from relay.model.destination import Destination
from relay.model.destination_state import DestinationState
from relay.model.fleet import Peer
from relay.model.flow import StoredHold
from relay.model.loop import LoopName
from relay.model.notification import CommitLatency
from relay.model.served import ServedDestinations

# These statements time two commits, and the slower one is used as the commit latency. The first commit may join a WAL
# flush that is about to finish, and so look fast on a slow server. The second starts after that flush, and must wait
# for a full flush of its own.
_TIMED_COMMITS = (
    "commit_clock",
    "commit_and_chain",
    "commit_clock",
    "commit_write",
    "commit_and_chain",
    "commit_clock",
)


class _HeartbeatRow(NamedTuple):
    """A result row of heartbeat.sql, which documents the fields. There is one row per live replica."""

    name: str
    has_seen_us: bool
    rate_totals: Mapping[str, float]
    started_us: int
    unserved: Sequence[str]
    waits: Sequence[Sequence[Any]] | None
    to_compare: Sequence[str]
    unpaused: Sequence[str]
    resumed: Mapping[str, float] | None
    idle: int | None
    routing_failed: bool
    has_unlisted: bool
    expiring: bool
    replaying: bool
    timer_soon: bool
    has_query_captures: bool
    read_only: bool
    blocks_producers: bool

    @property
    def due(self) -> list[LoopName]:
        """The maintenance loops that have work."""
        work = {
            LoopName.ROUTE: self.routing_failed,
            LoopName.UNPARK: self.has_unlisted,
            LoopName.EXPIRE: self.expiring,
            LoopName.REPLAY: self.replaying,
            LoopName.TIMERS: self.timer_soon,
            LoopName.CAPTURES: self.has_query_captures,
        }
        return [name for name, has_work in work.items() if has_work]


def stored_holds(states: Mapping[str, DestinationState]) -> dict[str, DestinationState]:
    """Returns the states with a Retry-After long enough that it must stay stored after this replica stops."""
    return {name: state for name, state in states.items() if state.outlasts_replica}


def _states_to_json(states: Mapping[str, DestinationState]) -> dict[str, object]:
    return {name: state.to_json() for name, state in states.items()}


class FleetStore:
    """Maintains the row of the replica `name` in outbox.replica, and keeps the results of its last heartbeat."""

    def __init__(self, database: Database, destinations: ServedDestinations, *, name: str) -> None:
        #: The replica name, which is unique to this process.
        self.name = name
        self.database = database
        self._started_s = time.monotonic()
        #: For each destination that an operator has resumed, the seconds between that resume and the last heartbeat.
        self.resume_ages_s: Mapping[str, float] = {}
        #: The Retry-After holds that the last heartbeat read from other replicas' rows.
        self.holds: list[StoredHold] = []
        self._own_holds: Mapping[str, DestinationState] = {}
        #: The maintenance loops for which the last heartbeat found work.
        self.due_loops: list[LoopName] = []
        #: Whether the last heartbeat found that this replica's row had expired or was deleted.
        self.has_rejoined = False
        #: Whether the last heartbeat found the server or database read-only by default; None before the first one.
        self.read_only: bool | None = None
        #: Like `read_only`, but false if a producer's role overrides the default.
        self.blocks_producers: bool | None = None
        #: How long the commit of the last heartbeat took; None if it was not timed, or wrote nothing.
        self.commit_latency: CommitLatency | None = None
        self._fingerprints = Fingerprints()
        # The per-destination fingerprints last written to this replica's row, or None if unknown.
        self._stored_fingerprints: object = None
        # From the last heartbeat: the destinations whose fingerprints must be compared, and whether this is the only
        # live replica.
        self._to_compare: Sequence[str] = ()
        self._alone = True
        self._publish(list(destinations.values()))
        destinations.watch(lambda _names: self._publish(list(destinations.values())))

    def _publish(self, destinations: Sequence[Destination]) -> None:
        """Makes the next heartbeat write these destinations' names and shared rate limits to this replica's row."""
        rate_totals = {
            destination.name: destination.rate_per_s_total
            for destination in destinations
            if destination.rate_per_s_total is not None
        }
        self._published = {
            "destinations": sorted(destination.name for destination in destinations),
            "rate_totals": as_jsonb(rate_totals),
        }
        self._fingerprints.configure(destinations)
        self._joined = False

    async def heartbeat(
        self,
        states: Mapping[str, DestinationState],
        *,
        idle: bool,
        time_commit: bool = False,
        extra_state: Mapping[str, object] | None = None,
    ) -> list[Peer]:
        """Marks this replica as alive, and returns all live replicas, including this one.

        The row's `state` column is set to `states`, which omits destinations in the normal state, plus the entries in
        `extra_state`. If `idle` is true, the idle flag is refreshed too. If `time_commit` is true, commit latency is
        measured and stored in `commit_latency`.
        """
        self._own_holds = stored_holds(states)
        state = {**_states_to_json(states), **(extra_state or {})}
        rows = await self._heartbeat(state, idle=idle, time_commit=time_commit) if self._joined else []
        self.has_rejoined = self._joined and not rows
        if not rows:
            await self._join(state)
            rows = await self._heartbeat(state, idle=idle, time_commit=time_commit)
        own = next((row for row in rows if row.name == self.name), None)
        self._to_compare = own.to_compare if own else ()
        self.resume_ages_s = (own.resumed or {}) if own else {}
        self.holds = [StoredHold(*hold) for hold in own.waits or ()] if own else []
        self.due_loops = own.due if own else []
        self.read_only = own is not None and own.read_only
        self.blocks_producers = own is not None and own.blocks_producers
        self._alone = len(rows) < 2
        await notify_replicas(self.database, own.unpaused if own else ())
        return [
            Peer(row.name, row.has_seen_us, row.rate_totals, row.started_us, frozenset(row.unserved)) for row in rows
        ]

    async def update_fingerprints(self, now_epoch_s: float) -> None:
        """Computes the fingerprints that the last heartbeat showed to be missing; the next heartbeat publishes them.

        Raises ValueError if OpenSSL rejects scrypt, as it does in FIPS mode.
        """
        await self._fingerprints.update(self._to_compare, now_epoch_s, alone=self._alone)

    async def leave(self, *, idle: bool) -> None:
        """Removes this replica from the fleet when it stops starting jobs.

        The replica's row is deleted, unless it stores a Retry-After that replicas starting later must honor. If `idle`
        is true and no live replica remains, the idle flag is cleared so that producers stop sending NOTIFY.
        """
        if self._own_holds:
            await self.save_state(self._own_holds)
        else:
            await self.database.transact(("leave", {"name": self.name}))
        if idle:
            await self.database.transact(("clear_idle_flag", {}))

    async def save_state(self, states: Mapping[str, DestinationState]) -> None:
        """Saves destination states for later replicas, in a row that does not count as a live replica."""
        parameters = {"name": self.name, "version": __version__, "state": as_jsonb(_states_to_json(states))}
        await self.database.transact(("save_state", parameters))

    async def _heartbeat(self, state: Mapping[str, object], *, idle: bool, time_commit: bool) -> list[_HeartbeatRow]:
        fingerprints = self._fingerprints.by_destination
        parameters = {
            "name": self.name,
            "state": as_jsonb(state),
            "idle": idle,
            "fingerprint": self._fingerprints.combined,
            # Send None if unchanged, because thousands of fingerprints are too large to write every time.
            "fingerprints": None
            if fingerprints and fingerprints is self._stored_fingerprints
            else as_jsonb(fingerprints),
        }
        timing = [(name, {"name": self.name}) for name in _TIMED_COMMITS] if time_commit else []
        rows, *clocks = await self.database.transact(("heartbeat", parameters), *timing)
        self.commit_latency = None
        if rows and clocks:
            [before], _, [between], _, _, [after] = clocks
            commits_s = (between.clock_s - before.clock_s, after.clock_s - between.clock_s)
            self.commit_latency = CommitLatency(after.server, max(commits_s))
        self._stored_fingerprints = fingerprints
        return [row.into(_HeartbeatRow) for row in rows]

    async def _join(self, state: Mapping[str, object]) -> None:
        published = self._published
        process = {"name": self.name, "version": __version__, "running_s": time.monotonic() - self._started_s}
        self._stored_fingerprints = None
        [[(salt,)]] = await self.database.transact(("join", {**process, **published, "state": as_jsonb(state)}))
        self._fingerprints.set_salt(salt)
        # If the configuration changed during the await, the next heartbeat must run join.sql again.
        self._joined = published is self._published
