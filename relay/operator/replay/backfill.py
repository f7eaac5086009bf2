"""`relay backfill`: registers a destination and copies another destination's past jobs to it.

Producers insert jobs meanwhile. Still, the new destination must get each job once, in the source's order. So the steps
are:

1. Reserve ids for the copies.
2. Wait until every open transaction has ended. All later ones draw higher ids.
3. Register the destination, paused. Wait again: an open transaction may still not see it.
4. Note the last id drawn. Every later job of the source has been routed to the destination as well.
5. Wait again, until every job up to that id is committed or rolled back.
6. Copy the source's jobs up to that id. A copy replaces the job that was routed for the same event.
7. Resume the destination.

Each step can be repeated, so a second run continues after a crash. The same holds for `abort`, which removes the
destination with all that waits for it, as if the backfill had not begun.

A destination that is registered already has jobs of its own, and takes the steps of
`relay.operator.replay.backfill_merge`.
"""

import asyncio
from collections.abc import Callable
from datetime import timedelta

from relay.database.connection.pool import Database
from relay.database.statements import Parameters
from relay.errors import RelayError
from relay.model.destination import Destination
from relay.operator.destinations.registry import Destinations, reject_older_generation, unknown_destination_error
from relay.operator.jobs.selection import Selection
from relay.operator.progress import ProgressCallback, no_progress
from relay.operator.replay.backfill_merge import BackfillMerge
from relay.operator.replay.backfill_steps import BackfillSteps
from relay.operator.replay.replays import Replays
from relay.replay.backfills import Backfill, list_backfills
from relay.text.times import TimeRange

# How many jobs of all destinations one step scans.
_BATCH_SIZE = 2_000
# How many jobs one step of an abort removes. Each step reads the index entries of those that earlier ones removed.
_UNDO_BATCH_SIZE = 20_000


class Backfiller:
    """Runs a backfill. `tell` gets sentences for the operator, and `stop` ends it after the current step."""

    def __init__(
        self,
        database: Database,
        *,
        actor: str,
        report: Callable[[str], object],
        progress: ProgressCallback = no_progress,
    ) -> None:
        self._database = database
        self._registry = Destinations(database, actor=actor)
        self._actor = actor
        self._tell = report
        self.stop = asyncio.Event()
        self._steps = BackfillSteps(database, actor=actor, report=report, stop=self.stop, progress=progress)

    async def run(
        self,
        new: Destination,
        selection: Selection,
        *,
        generation: int,
        why: str | None,
        force: bool = False,
        retention_s: float | None = None,
    ) -> Backfill:
        """Gives `new` the jobs of `selection.destination` that match its topic and `since`, the time of the insert.

        If `new` is registered, `force` accepts copies that are out of order, and `kept_s` is how long retention keeps
        its delivered jobs. Returns the ended backfill. Raises RelayError if it cannot begin, and StoppedError after
        `stop` is set.
        """
        name, source = new.name, str(selection.destination)
        registration = {
            "destination": name,
            "source": source,
            "topics": list(new.topics),
            "on_dead": new.on_dead,
            "generation": generation,
            "actor": self._actor,
            "why": why,
        }
        earlier = await self.state(name)
        if earlier is not None and earlier.ended and not earlier.copied:
            await self._database.transact(("backfill_delete_empty", {"destination": name}))
            earlier = None
        if earlier is None:
            await self._refuse(name, source)
            await self._registry.reject_unsupported_settings([new])
            [[(now,)]] = await self._database.transact(("now", {}))
            since, _ = selection.bounds(now)
            asked = {**registration, "topic": selection.topic, "since": since}
            if known := [each for each in await self._registry.registered() if each.name == name]:
                reject_older_generation(known, generation)
                await self._merge(name, source).check_history(since, now, retention_s)
                lock = ("destination_lock", {"name": name})
                await self._database.transact(("registry_lock", {}), lock, ("merge_start", asked))
            else:
                await self._database.transact(("registry_lock", {}), ("backfill_start", asked))
        state = await self._to_continue(name, source)
        _refuse_other_filters(state, selection)
        if state.since is not None:
            self._tell(f"range: inserted {TimeRange(state.since, None).text}")
        if state.phase is not None:
            await self._merge(name, source).run(state, force=force)
        else:
            await self._register_and_copy(state, registration)
        ended = await self.state(name)
        if ended is None or not ended.ended:
            raise RelayError(f"the backfill of {name} was aborted")
        return ended

    async def abort(self, name: str, *, why: str | None) -> int:
        """Removes a destination whose backfill has not ended, and its waiting jobs. Returns their number.

        A destination that was registered before stays, and loses only the copies. Raises RelayError if there is no such
        backfill, and StoppedError after `stop` is set.
        """
        state = await self.state(name)
        if state is not None and state.phase is not None and not state.ended:
            return await self._merge(name, state.source).abort(why=why, copied=state.copied)
        by = {"destination": name, "actor": self._actor, "why": why}
        lock = ("destination_lock", {"name": name})
        _, _, found = await self._database.transact(("registry_lock", {}), lock, ("backfill_abort", by))
        if not found:
            raise RelayError(f"no backfill of {name} is in progress")
        # They may still route jobs to it.
        await self._steps.wait_for_transactions()
        removed, jobs = 0, 1
        while jobs:
            self._steps.check_stop()
            [[(jobs,)]] = await self._database.transact(("backfill_undo", {**by, "batch_size": _UNDO_BATCH_SIZE}))
            removed += jobs
            self._steps.report_removed(removed, state.copied if state else None)
        return removed

    async def state(self, name: str) -> Backfill | None:
        """Returns the backfill of a destination, ended or not."""
        return next((each for each in await list_backfills(self._database) if each.destination == name), None)

    def _merge(self, name: str, source: str) -> BackfillMerge:
        return BackfillMerge(self._database, self._steps, destination=name, source=source, actor=self._actor)

    async def _refuse(self, name: str, source: str) -> None:
        """Raises RelayError if the backfill cannot begin."""
        known = {each.name: each for each in await self._registry.registered()}
        if source not in known:
            raise RelayError(unknown_destination_error(source, known))
        if source == name:
            raise RelayError(f"{name} cannot be backfilled from itself; `relay replay` sends its jobs again")
        if known[source].retired:
            raise RelayError(f"{source} is retired: no new jobs are routed to it")
        for each in await list_backfills(self._database):
            if each.destination == source and not each.ended:
                raise RelayError(f"{source} is itself being backfilled; try again when that backfill finishes")
            if each.source == name and not each.ended:
                raise RelayError(
                    f"{each.destination} is being backfilled from {name}; try again when that backfill finishes"
                )
        for replay in await Replays(self._database).list():
            if replay.destination in {name, source} and not replay.ended_at:
                raise RelayError(
                    f"a replay of {replay.destination} is in progress; wait for it or stop it (see relay replay list)"
                )

    async def _to_continue(self, name: str, source: str) -> Backfill:
        """Returns the backfill that has begun. Raises RelayError if it is not one from `source` that can continue."""
        state = await self.state(name)
        if state is None:
            raise RelayError(f"{name} was registered or removed concurrently; run the command again")
        if state.ended:
            raise RelayError(
                f"{name} was backfilled from {state.source}, and a second backfill would copy the same jobs again; to "
                f"copy more history, backfill a new destination with the same URL, and retire {name}"
            )
        if state.source != source:
            raise RelayError(f"{name} is being backfilled from {state.source}")
        if state.aborted:
            raise RelayError(
                f"the backfill of {name} is being aborted: run `relay backfill {name} --abort` to finish aborting it"
            )
        return state

    async def _register_and_copy(self, state: Backfill, registration: Parameters) -> None:
        name = state.destination
        if not state.registered:
            await self._steps.wait_for_transactions()
            await self._database.transact(("registry_lock", {}), ("backfill_register", registration))
        if not state.cut:
            await self._steps.wait_for_transactions()
            await self._database.transact(("backfill_cutoff", {"destination": name}))
        await self._steps.wait_for_transactions()
        scanned, advance = 1, await self._steps.start_scan("for copying")
        while scanned:
            self._steps.check_stop()
            [[step]] = await self._database.transact(
                ("backfill_copy", {"destination": name, "batch_size": _BATCH_SIZE})
            )
            scanned = step.scanned
            advance(scanned)
        await self._steps.end(name)


def _refuse_other_filters(state: Backfill, selection: Selection) -> None:
    """Raises RelayError for a filter that a resumed backfill would ignore, because it keeps its original filters."""
    # An age resolves to a different time in each run, so it only has to match a backfill that has a start time.
    same_since = state.since is not None if isinstance(selection.since, timedelta) else selection.since == state.since
    if selection.topic in {None, state.topic} and (selection.since is None or same_since):
        return
    raise RelayError(
        f"the backfill of {state.destination} was started with a different --topic or --since; omit them to resume it, "
        f"or run `relay backfill {state.destination} --abort` and start again"
    )
