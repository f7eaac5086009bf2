"""Does the same work on each of several databases, a few at a time, and continues past those that fail."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Generic, TypeVar

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS, to_relay_error
from relay.database.connection.probe import NoResponseError, UnreachableError, probe_database
from relay.errors import DatabaseUnavailableError, OutputError, RelayError
from relay.multidb.duplicates import Identities
from relay.tasks import cancel, race
from relay.text.messages import Advice

T = TypeVar("T")

#: How many databases are worked on at a time. Each takes up to three connections, and all may be on one server.
MAX_CONCURRENT_DATABASES = 8
# A probe that has no answer by then stops counting against MAX_CONCURRENT_DATABASES, so the timeouts of silent databases overlap.
_LAPSE_S = 1.0
# How long a database that has answered waits for the earlier names in the list, one of which may be its duplicate.
_PRECEDENCE_S = 3.0
# A migration may take hours, so work has no time limit. It is given up after this many silent probes in a row.
_SILENT_PROBES = 3


@dataclass(frozen=True, slots=True)
class Done(Generic[T]):
    """The work on a database has ended with `result`."""

    result: T


@dataclass(frozen=True, slots=True)
class Failed:
    """The work was not done, or not finished."""

    error: RelayError

    @property
    def unreachable(self) -> bool:
        """Whether the server is away, full or silent."""
        return isinstance(self.error, UnreachableError)


@dataclass(frozen=True, slots=True)
class Duplicate:
    """The work was left to another name of the same database."""

    original: str

    @property
    def message(self) -> Advice:
        """A message that names the database that this one duplicates, and says how to correct the list."""
        cause = f"the same database as {self.original}, so only that name is used"
        return Advice(cause, "fix or remove one of the two entries", "; ")


Outcome = Done[T] | Failed | Duplicate


class FanOut(Generic[T]):
    """One run of `work` on each of `members`. `ended` is called as soon as the outcome of a database is known."""

    def __init__(
        self,
        members: Mapping[str, DatabaseSection],
        work: Callable[[DatabaseSection], Awaitable[T]],
        *,
        concurrency: int = MAX_CONCURRENT_DATABASES,
        on_outcome: Callable[[str, Outcome[T]], None] | None = None,
    ) -> None:
        self._members, self._work, self._ended = members, work, on_outcome
        self._probes, self._turns = asyncio.Semaphore(MAX_CONCURRENT_DATABASES), asyncio.Semaphore(concurrency)
        self._identities = Identities(members)
        self._outcomes: dict[str, Outcome[T]] = {}

    @property
    def unfinished(self) -> list[str]:
        """The databases without an outcome so far."""
        return [name for name in self._members if name not in self._outcomes]

    async def run(self) -> dict[str, Outcome[T]]:
        """Returns the outcome of each database, in the order of `members`."""
        named = [asyncio.Event() for _ in range(len(self._members) + 1)]
        named[0].set()
        tasks = [
            asyncio.create_task(self._visit(section, named[at], named[at + 1]))
            for at, section in enumerate(self._members.values())
        ]
        try:
            await asyncio.gather(*tasks)
        finally:
            await cancel(tasks)
        return {name: self._outcomes[name] for name in self._members}

    async def _visit(self, section: DatabaseSection, before: asyncio.Event, named: asyncio.Event) -> None:
        """Identifies one database, and runs the work on it unless it is a duplicate.

        `before` is set when the earlier databases have been identified, and `named` when this one has.
        """
        try:
            identity = await self._identity(section)
        except RelayError as error:
            self._end(section.name, Failed(error))
            await before.wait()
            named.set()
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_PRECEDENCE_S):
                await before.wait()
        self._identities.record(section.name, identity)
        if (duplicate_of := self._identities.duplicate_of(section.name)) is None:
            self._identities.acquire(section.name)
        named.set()
        self._end(section.name, await self._turn(section) if duplicate_of is None else Duplicate(duplicate_of))

    async def _identity(self, section: DatabaseSection) -> str:
        async with self._probes:
            probing = asyncio.create_task(_probe(section))
            try:
                await asyncio.wait([probing], timeout=_LAPSE_S)
            except asyncio.CancelledError:
                await cancel([probing])
                raise
        return await probing

    async def _turn(self, section: DatabaseSection) -> Done[T] | Failed:
        async with self._turns:
            try:
                return Done(await _unless_silent(section, self._work(section)))
            except OutputError:
                raise
            except (RelayError, *DATABASE_ERRORS) as error:
                failure = _explained(error)
        if isinstance(failure, DatabaseUnavailableError) and not isinstance(failure, UnreachableError):
            # Such an error may also be a missing privilege or a lock.
            failure = await _absence(section) or failure
        return Failed(failure)

    def _end(self, name: str, outcome: Outcome[T]) -> None:
        self._outcomes[name] = outcome
        if self._ended is not None:
            self._ended(name, outcome)


def _explained(error: Exception) -> RelayError:
    """Returns any error of the driver as a sentence, also an unexpected one such as that of a user's trigger.

    An error in one database must not stop the work on the others.
    """
    try:
        return to_relay_error(error)
    except DATABASE_ERRORS:
        return RelayError(f"the database reports an error: {' '.join(str(error).split())}")


async def _probe(section: DatabaseSection) -> str:
    return await probe_database(section.current_dsn(), timeout_s=section.connect_timeout_s)


async def _absence(section: DatabaseSection) -> UnreachableError | None:
    try:
        await _probe(section)
    except RelayError as error:
        return error if isinstance(error, UnreachableError) else None
    return None


async def _unless_silent(section: DatabaseSection, work: Awaitable[T]) -> T:
    """Returns the result of `work`. Raises NoResponseError if the database stops answering before that."""
    working, watching = await race(work, _silence(section))
    if not watching.cancelled() and (working.cancelled() or working.exception()):
        raise watching.result()
    return working.result()


async def _silence(section: DatabaseSection) -> NoResponseError:
    silent = 0
    while True:
        await asyncio.sleep(section.connect_timeout_s)
        if not isinstance(error := await _absence(section), NoResponseError):
            silent = 0
        elif (silent := silent + 1) == _SILENT_PROBES:
            return error
