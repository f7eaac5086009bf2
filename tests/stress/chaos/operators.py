"""Simulated operators who run CLI commands and record the expected effects in the journal."""

import contextlib
import json
import math
import time

import psycopg

from tests.stress.chaos.databases import AppDatabase
from tests.stress.chaos.fleet import Fleet
from tests.stress.chaos.incidents import STEADY
from tests.stress.chaos.liveness import ExpectedJob, Journal, Pause, StatusSnapshot

_LAST_JOB = b"SELECT pg_sequence_last_value(pg_get_serial_sequence('outbox.job', 'id'))"
_JOBS = b"SELECT id, outbox.position_of(job) FROM outbox.job WHERE destination = %s AND status = %s ORDER BY id"
_REPLAY = ("--since=1h", "--yes", "--rate=1000")


class Operators:
    """Runs operator commands. Most target a single database, so that the exit code applies to that database alone."""

    def __init__(self, fleet: Fleet, journal: Journal, *, commands_wake: bool) -> None:
        #: The number of successful commands of each kind.
        self.done: dict[str, int] = {}
        self._fleet = fleet
        self._journal = journal
        self._commands_wake = commands_wake
        self._unresumed: list[tuple[AppDatabase, str]] = []

    async def command(self, member: AppDatabase | None, *arguments: str, wakes: bool = True) -> bool:
        """Runs a command for the database `member`, or for all databases if it is None. Returns whether it succeeded.

        If commands are not configured to send wake requests and `wakes` is set, the application sends one afterward.
        """
        database = [f"--database={member.name}"] if member and member.name else []
        code, _ = await self._fleet.command(*arguments, *database)
        if member and wakes and not self._commands_wake:
            member.wake()
        if code == 0:
            verb = arguments[1] if arguments[0] in {"job", "dead"} else arguments[0]
            self.done[verb] = self.done.get(verb, 0) + 1
        return code == 0

    async def pause(self, member: AppDatabase, destination: str) -> None:
        """Pauses a destination."""
        self._unresumed.append((member, destination))
        if await self.command(member, "pause", destination):
            # The server may have crashed since the command returned.
            with contextlib.suppress(psycopg.OperationalError):
                [[last_job]] = await member.rows(_LAST_JOB)
                self._journal.pauses.append(Pause(member.name, destination, last_job or 0))

    async def resume(self, member: AppDatabase, destination: str) -> bool:
        """Resumes a destination."""
        for each in self._journal.pauses:
            if (each.database, each.destination) == (member.name, destination):
                each.ended_s = min(each.ended_s, time.monotonic())
        if resumed := await self.command(member, "resume", destination):
            self._unresumed = [each for each in self._unresumed if each != (member, destination)]
        return resumed

    async def resume_the_rest(self, but: str) -> None:
        """Retries the `relay resume` commands that failed because of a fault, except for the destination `but`."""
        for member, destination in set(self._unresumed):
            if destination != but and not member.left:
                await self.resume(member, destination)

    async def redrive(self, member: AppDatabase, destination: str) -> None:
        """Redrives a flaky destination's dead letters. Each job must be attempted again, but need not succeed."""
        if jobs := dict(await member.rows(_JOBS, destination, "dead")):
            arguments = ("dead", "redrive", "--force", "--yes", *map(str, jobs))
            await self._sends(member, destination, [*jobs.values()], arguments)

    async def replay(self, member: AppDatabase, destination: str) -> None:
        """Replays delivered jobs: all of them for the steady destination, and at most 30 for a flaky destination."""
        if destination != STEADY:
            await self.command(member, "replay", f"--destination={destination}", "--limit=30", "--force", *_REPLAY)
            return
        positions = [position for _, position in await member.rows(_JOBS, destination, "done")]
        await self._sends(member, destination, positions, ("replay", f"--destination={destination}", *_REPLAY))

    async def _sends(
        self, member: AppDatabase, destination: str, positions: list[int], arguments: tuple[str, ...]
    ) -> None:
        began_s = time.monotonic()
        if await self.command(member, *arguments):
            bound_s = member.canaries.bound_s if destination == STEADY else math.inf
            details = (time.monotonic(), bound_s, " ".join(arguments[:2]), began_s)
            self._journal.expected += [ExpectedJob(member.name, destination, each, *details) for each in positions]

    def reload(self) -> None:
        """Gives the steady destination a new URL."""
        self._fleet.revision += 1
        self._fleet.reload()
        self._journal.reloads[self._fleet.revision] = time.monotonic()
        self.done["reload"] = self._fleet.revision

    async def inspect(self) -> StatusSnapshot:
        """Runs `relay status` and returns its findings."""
        began_s = time.monotonic()
        _, output = await self._fleet.command("status", "--json")
        lines = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
        found = {each.get("database") or "": {(f["code"], f["subject"]) for f in each["findings"]} for each in lines}
        return StatusSnapshot(began_s, time.monotonic(), found)
