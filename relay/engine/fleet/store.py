"""The table of live replicas: what this replica writes to it, and what it learns of the others."""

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

# Two commits are timed, and the longer one counts. The heartbeat's own may join a flush that is about to end, and then
# seems quick on a slow server. The second begins when that flush has ended, so it has to wait for a whole one.
_TIMED_COMMITS = (
    "commit_clock",
    "commit_and_chain",
    "commit_clock",
    "commit_write",
    "commit_and_chain",
    "commit_clock",
)


class _HeartbeatRow(NamedTuple):
    """One live replica, as a heartbeat reads it; heartbeat.sql explains the fields."""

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
    expiring: bool
    replaying: bool
    timer_soon: bool
    read_only: bool

    @property
    def due(self) -> list[LoopName]:
        """The maintenance loops that have work."""
        found = {
            LoopName.ROUTE: self.routing_failed,
            LoopName.EXPIRE: self.expiring,
            LoopName.REPLAY: self.replaying,
            LoopName.TIMERS: self.timer_soon,
        }
        return [name for name, has_work in found.items() if has_work]


def stored_holds(states: Mapping[str, DestinationState]) -> dict[str, DestinationState]:
    """Returns the states that have a Retry-After which has to outlast the replica."""
    return {name: each for name, each in states.items() if each.outlasts_replica}


def _stored(states: Mapping[str, DestinationState]) -> dict[str, object]:
    return {name: each.to_json() for name, each in states.items()}


class FleetStore:
    """The table outbox.replica, in which the replica `name` has its row."""

    def __init__(self, database: Database, destinations: ServedDestinations, *, name: str) -> None:
        #: Unique to this process.
        self.name = name
        self.database = database
        self._started_s = time.monotonic()
        #: How many seconds before the last heartbeat an operator ended all waits for a destination.
        self.resume_ages_s: Mapping[str, float] = {}
        #: Each Retry-After that the last heartbeat has found in other rows.
        self.holds: list[StoredHold] = []
        self._own_waits: Mapping[str, DestinationState] = {}
        #: The maintenance loops for which the last heartbeat has found work.
        self.due_loops: list[LoopName] = []
        #: Whether the last heartbeat found the server or database read-only by default.
        self.read_only = False
        #: How long the commit of the last heartbeat took; None if it was not timed, or wrote nothing.
        self.commit_latency: CommitLatency | None = None
        self._fingerprints = Fingerprints()
        # The fingerprints of single destinations as they stand in this replica's row; None if that is not known.
        self._stored: object = None
        # As of the last heartbeat.
        self._to_compare: Sequence[str] = ()
        self._alone = True
        self._publish(list(destinations.values()))
        destinations.watch(lambda _names: self._publish(list(destinations.values())))

    def _publish(self, destinations: Sequence[Destination]) -> None:
        """Publishes these destinations with the next heartbeat."""
        rate_totals = {each.name: each.rate_per_s_total for each in destinations if each.rate_per_s_total is not None}
        self._published = {
            "destinations": sorted(each.name for each in destinations),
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
        """Says that this replica is alive, and returns all live replicas, itself included.

        `states` has the destinations that are not normal, and `other` further entries of the row's column `state`.
        With `idle` the idle flag is refreshed too. With `timed`, the duration of a commit is stored in `commit`.
        """
        self._own_waits = stored_holds(states)
        state = {**_stored(states), **(extra_state or {})}
        found = await self._heartbeat(state, idle=idle, timed=time_commit) if self._joined else []
        if not found:
            await self._join(state)
            found = await self._heartbeat(state, idle=idle, timed=time_commit)
        own = next((row for row in found if row.name == self.name), None)
        self._to_compare = own.to_compare if own else ()
        self.resume_ages_s = (own.resumed or {}) if own else {}
        self.holds = [StoredHold(*each) for each in own.waits or ()] if own else []
        self.due_loops = own.due if own else []
        self.read_only = own is not None and own.read_only
        self._alone = len(found) < 2
        await notify_replicas(self.database, own.unpaused if own else ())
        return [
            Peer(row.name, row.has_seen_us, row.rate_totals, row.started_us, frozenset(row.unserved)) for row in found
        ]

    async def update_fingerprints(self, now_epoch_s: float) -> None:
        """Computes the fingerprints that the last heartbeat showed to be missing; the next heartbeat publishes them.

        Raises ValueError if OpenSSL refuses scrypt, as it does in FIPS mode.
        """
        await self._fingerprints.update(self._to_compare, now_epoch_s, alone=self._alone)

    async def leave(self, *, idle: bool) -> None:
        """Leaves the fleet, since this replica starts no more jobs. If it was `idle` and the last, lowers the flag.

        Its row is deleted, unless it has a Retry-After that a replica which starts now has to find.
        """
        if self._own_waits:
            await self.save_state(self._own_waits)
        else:
            await self.database.transact(("leave", {"name": self.name}))
        if idle:
            await self.database.transact(("clear_idle_flag", {}))

    async def save_state(self, states: Mapping[str, DestinationState]) -> None:
        """Leaves the states of these destinations behind, in a row that does not count as a live replica."""
        parameters = {"name": self.name, "version": __version__, "state": as_jsonb(_stored(states))}
        await self.database.transact(("save_state", parameters))

    async def _heartbeat(self, state: Mapping[str, object], *, idle: bool, timed: bool) -> list[_HeartbeatRow]:
        of_each = self._fingerprints.by_destination
        parameters = {
            "name": self.name,
            "state": as_jsonb(state),
            "idle": idle,
            "fingerprint": self._fingerprints.combined,
            # The fingerprints of thousands of destinations are too large to be written with every heartbeat.
            "fingerprints": None if of_each and of_each is self._stored else as_jsonb(of_each),
        }
        timing = [(name, {"name": self.name}) for name in _TIMED_COMMITS] if timed else []
        found, *clocks = await self.database.transact(("heartbeat", parameters), *timing)
        self.commit_latency = None
        if found and clocks:
            [before], _, [between], _, _, [after] = clocks
            commits_s = (between.clock_s - before.clock_s, after.clock_s - between.clock_s)
            self.commit_latency = CommitLatency(after.server, max(commits_s))
        self._stored = of_each
        return [row.into(_HeartbeatRow) for row in found]

    async def _join(self, state: Mapping[str, object]) -> None:
        published = self._published
        process = {"name": self.name, "version": __version__, "running_s": time.monotonic() - self._started_s}
        self._stored = None
        [[(salt,)]] = await self.database.transact(("join", {**process, **published, "state": as_jsonb(state)}))
        self._fingerprints.set_salt(salt)
        # The destinations may have been replaced meanwhile.
        self._joined = published is self._published
