"""`relay backfill`: registers a destination and copies another destination's past jobs to it.

Producers keep inserting jobs during a backfill. These steps ensure that the new destination still gets each job once,
in the source's order:

1. Reserve a range of job ids for the copies.
2. Wait for all open transactions to end. Every later job gets an id above the reserved range.
3. Register the destination, paused. Wait again, because open transactions may not see the registration.
4. Record the last allocated job id as the cutoff. Every later job of the source is also routed to the destination.
5. Wait again, until every job up to the cutoff is committed or rolled back.
6. Copy the source's jobs up to the cutoff, except for events that were already routed to the destination.
7. Resume the destination.

Every step is idempotent, so running the command again resumes after a crash. The same is true of `abort`, which removes
the destination and its waiting jobs, as if the backfill had never started.

An already registered destination has jobs of its own, and is handled by `relay.operator.replay.backfill_merge`.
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
from relay.operator.replay.unknown_addressing import UnknownAddressing
from relay.replay.backfills import Backfill, list_backfills
from relay.text.times import TimeRange

# The number of jobs scanned per batch, including the jobs of other destinations.
_BATCH_SIZE = 2_000
# The number of jobs that an abort removes per batch. It is large because each batch has to skip the dead index entries
# left by earlier batches.
_UNDO_BATCH_SIZE = 20_000


class Backfiller:
    """Runs or aborts a backfill.

    `report` is called with messages for the operator. Setting the `stop` event interrupts the backfill after the
    current batch.
    """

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
        self._report = report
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
        """Copies the past jobs of `selection.destination` to `new`, and returns the finished backfill.

        Jobs are filtered by `selection.topic` and by `selection.since`, which bounds their insertion time. `force`
        allows out-of-order copies, and copies of jobs with unknown addressing. `retention_s` is how long the delivered
        jobs of `new` are retained, if it is already registered.

        Raises RelayError if the backfill cannot start, and StoppedError if `stop` is set.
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
        previous = await self.state(name)
        if previous is not None and previous.ended and not previous.copied:
            await self._database.transact(("backfill_delete_empty", {"destination": name}))
            previous = None
        if previous is None:
            await self._check_can_start(name, source)
            [[(now,)]] = await self._database.transact(("now", {}))
            since, _ = selection.bounds(now)
            start_parameters = {**registration, "topic": selection.topic, "since": since}
            if existing := [entry for entry in await self._registry.registered() if entry.name == name]:
                reject_older_generation(existing, generation)
                await self._merge(name, source).check_history(since, now, retention_s)
                lock = ("destination_lock", {"name": name})
                await self._database.transact(("registry_lock", {}), lock, ("merge_start", start_parameters))
            else:
                if not force:
                    await self._reject_unknown_addressing(source, start_parameters)
                await self._database.transact(("registry_lock", {}), ("backfill_start", start_parameters))
        state = await self._resumable_state(name, source)
        _reject_changed_filters(state, selection)
        if state.since is not None:
            self._report(f"range: inserted {TimeRange(state.since, None).text}")
        if state.phase is not None:
            await self._merge(name, source).run(state, force=force)
        else:
            await self._register_and_copy(state, registration)
        ended = await self.state(name)
        if ended is None or not ended.ended:
            raise RelayError(f"the backfill of {name} was aborted")
        return ended

    async def abort(self, name: str, *, why: str | None) -> int:
        """Aborts an unfinished backfill: removes the destination and its waiting jobs, and returns the job count.

        If the destination was registered before the backfill, it is kept and only the copies are removed. Raises
        RelayError if no backfill is in progress, and StoppedError if `stop` is set.
        """
        state = await self.state(name)
        if state is not None and state.phase is not None and not state.ended:
            return await self._merge(name, state.source).abort(why=why, copied=state.copied)
        parameters = {"destination": name, "actor": self._actor, "why": why}
        lock = ("destination_lock", {"name": name})
        _, _, aborted = await self._database.transact(("registry_lock", {}), lock, ("backfill_abort", parameters))
        if not aborted:
            raise RelayError(f"no backfill of {name} is in progress")
        # Transactions that began before the abort may still route jobs to the destination.
        await self._steps.wait_for_transactions()
        removed, jobs = 0, 1
        while jobs:
            self._steps.check_stop()
            [[(jobs,)]] = await self._database.transact(
                ("backfill_undo", {**parameters, "batch_size": _UNDO_BATCH_SIZE})
            )
            removed += jobs
            self._steps.report_removed(removed, state.copied if state else None)
        return removed

    async def state(self, name: str) -> Backfill | None:
        """Returns the destination's backfill, whether finished or not, or None if it has none."""
        return next(
            (backfill for backfill in await list_backfills(self._database) if backfill.destination == name), None
        )

    def _merge(self, name: str, source: str) -> BackfillMerge:
        return BackfillMerge(self._database, self._steps, destination=name, source=source, actor=self._actor)

    async def _check_can_start(self, name: str, source: str) -> None:
        """Raises RelayError if the backfill cannot begin."""
        registered = {entry.name: entry for entry in await self._registry.registered()}
        if source not in registered:
            raise RelayError(unknown_destination_error(source, registered))
        if source == name:
            raise RelayError(f"{name} cannot be backfilled from itself; `relay replay` sends its jobs again")
        if registered[source].retired:
            raise RelayError(f"{source} is retired: no new jobs are routed to it")
        for backfill in await list_backfills(self._database):
            if backfill.destination == source and not backfill.ended:
                raise RelayError(f"{source} is itself being backfilled; try again when that backfill finishes")
            if backfill.source == name and not backfill.ended:
                raise RelayError(
                    f"{backfill.destination} is being backfilled from {name}; try again when that backfill finishes"
                )
        for replay in await Replays(self._database).list():
            if replay.destination in {name, source} and not replay.ended_at:
                raise RelayError(
                    f"a replay of {replay.destination} is in progress; wait for it or stop it (see relay replay list)"
                )

    async def _reject_unknown_addressing(self, source: str, filters: Parameters) -> None:
        """Raises RelayError if a producer may have addressed any of the selected jobs to the source."""
        [[(up_to,)]] = await self._database.transact(("last_id", {}))
        scan = {**filters, "up_to": up_to, "batch_size": _BATCH_SIZE}
        after: int | None = 0
        unknown, advance = UnknownAddressing(source), await self._steps.start_scan("to check addressing")
        while after is not None:
            self._steps.check_stop()
            [[batch]] = await self._database.transact(("unknown_addressing", {**scan, "after": after}))
            after = batch.last_id
            unknown.add(batch.unknown, batch.unknown_until)
            advance(_BATCH_SIZE)
        if unknown.jobs:
            raise RelayError(f"{unknown.describe()} Nothing was copied.")

    async def _resumable_state(self, name: str, source: str) -> Backfill:
        """Returns the destination's unfinished backfill from `source`. Raises RelayError if none can be resumed."""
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
        await self._steps.finish(name)


def _reject_changed_filters(state: Backfill, selection: Selection) -> None:
    """Raises RelayError if a backfill is resumed with different filters, which would otherwise be silently ignored."""
    # A relative --since resolves to a different time on each run, so it matches any backfill that has a `since`.
    same_since = state.since is not None if isinstance(selection.since, timedelta) else selection.since == state.since
    if selection.topic in {None, state.topic} and (selection.since is None or same_since):
        return
    raise RelayError(
        f"the backfill of {state.destination} was started with a different --topic or --since; omit them to resume it, "
        f"or run `relay backfill {state.destination} --abort` and start again"
    )
