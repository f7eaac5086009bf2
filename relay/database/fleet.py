"""The table of live replicas: what this replica writes to it, and what it learns of the others."""

import time
from collections.abc import Mapping, Sequence

from relay import __version__
from relay.database.pool import Database
from relay.database.rows import as_jsonb
from relay.model.destination import Destination
from relay.model.fleet import Peer


class Fleet:
    """The table outbox.replica, in which the replica `name` has its row."""

    def __init__(self, database: Database, destinations: Sequence[Destination], *, name: str) -> None:
        #: Unique to this process.
        self.name = name
        self._database = database
        self._started_s = time.monotonic()
        #: When an operator ended all waits for a destination, as of the last beat, in seconds since the epoch.
        self.resumed: Mapping[str, float] = {}
        #: Whether jobs waited for a replica to route them, as of the last beat.
        self.routing_failed = False
        # Deliveries that could not be recorded, since another session had their destination locked.
        self._missed: list[tuple[Destination, str | None]] = []
        self.configure(destinations)

    def configure(self, destinations: Sequence[Destination]) -> None:
        """Publishes these destinations with the next beat."""
        rate_totals = {each.name: each.rate_per_s_total for each in destinations if each.rate_per_s_total is not None}
        self._published = {
            "destinations": sorted(each.name for each in destinations),
            "rate_totals": as_jsonb(rate_totals),
        }
        self._joined = False

    async def beat(self, state: Mapping[str, object], *, idle: bool) -> list[Peer]:
        """Says that this replica is alive, and returns all live replicas, itself included.

        `state` has what is not normal at each destination. With `idle` the idle flag is refreshed too.
        """
        beat = ("beat", {"name": self.name, "state": as_jsonb(state), "idle": idle})
        [found] = await self._database.transact(beat) if self._joined else [[]]
        if not found:
            await self._join()
            [found] = await self._database.transact(beat)
        self.resumed = next((resumed or {} for *_, resumed, _, _ in found), {})
        self.routing_failed = any(failed for *_, failed in found)
        return [Peer(name, knows, rate_totals, held or {}) for name, knows, rate_totals, held, *_ in found]

    async def report(self, outcomes: Sequence[tuple[Destination, str | None]]) -> list[tuple[str, str]]:
        """Records which destinations fail, and pauses those that have failed for their `pause_after_s`.

        Each has the error of its last attempt, or None if a job was delivered since the last report. Returns the paused
        destinations, and why.
        """
        # Without the missed deliveries, the next failure would look like part of a long outage.
        outcomes = list({each[0].name: each for each in (*outcomes, *self._missed)}.values())
        parameters = {
            "names": [destination.name for destination, _ in outcomes],
            "errors": [error for _, error in outcomes],
            "failing_after_s": [destination.failing_after_s for destination, _ in outcomes],
            "pause_after_s": [destination.pause_after_s for destination, _ in outcomes],
        }
        [found] = await self._database.transact(("health", parameters)) if outcomes else [[]]
        overdue = [(name, why) for name, why in found if why is not None]
        missed = {name for name, why in found if why is None}
        self._missed = [(destination, None) for destination, _ in outcomes if destination.name in missed]
        pauses = [("pause", {"name": name, "why": why, "for_s": None, "actor": self.name}) for name, why in overdue]
        paused = await self._database.transact(*pauses) if pauses else []
        return [each for each, found in zip(overdue, paused, strict=True) if found]

    async def leave(self, *, idle: bool) -> None:
        """Deletes the row, since this replica starts no more jobs. Lowers the idle flag if this replica was `idle`."""
        await self._database.transact(("leave", {"name": self.name, "idle": idle}))

    async def _join(self) -> None:
        published = self._published
        process = {"name": self.name, "version": __version__, "running_s": time.monotonic() - self._started_s}
        await self._database.transact(("join", {**process, **published}))
        # `configure` may have been called meanwhile.
        self._joined = published is self._published
