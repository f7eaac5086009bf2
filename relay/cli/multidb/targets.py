"""Which databases a command works on: the single one, the one that --database names, or all of several."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

import click

from relay.cli.runner import CHOSEN, load_settings
from relay.cli.voice import SUBJECT, Subject, remark
from relay.config import Settings
from relay.config.sections import DatabaseSection
from relay.databases.directory import Directory
from relay.databases.fan_out import AT_ONCE, Done, Duplicate, FanOut, Missed, Outcome
from relay.databases.findings import of_list
from relay.errors import NotFoundError, UnknownDestinationError
from relay.model.finding import Finding
from relay.text.commands import on_databases
from relay.text.counts import counted, some_of
from relay.text.sentences import Sentence

T = TypeVar("T")

#: The exit code of a command that has not reached all databases.
MISSED = 7
_PROGRESS_S = 5.0
# The most databases on which an endless command such as `relay tail` runs. More connections that stay open could leave
# a server none for its applications.
_MOST_FOLLOWED = 32
# These errors mean that a filter names something that a database lacks, and that another one may have.
_ABSENT = (NotFoundError, UnknownDestinationError)
_NO_ROWS = "databases.listed: the query returns no databases"
_STILL_SERVED = (
    f"{_NO_ROWS}, so no listed database was changed, but running replicas may still be using the previous list; "
    "restore the query's rows and run the command again, or select a named database with --database"
)


@dataclass(frozen=True, slots=True)
class Covered(Generic[T]):
    """The outcome for each database by name, and the faults of their list. A single database has the name ""."""

    outcomes: Mapping[str, Outcome[T]]
    faults: Sequence[str] = ()
    #: The same faults as findings, and that the list is empty.
    findings: Sequence[Finding] = ()

    @property
    def results(self) -> dict[str, T]:
        """What the work has returned."""
        return {name: each.result for name, each in self.outcomes.items() if isinstance(each, Done)}

    @property
    def missed(self) -> dict[str, Missed]:
        """The databases on which it has failed."""
        return {name: each for name, each in self.outcomes.items() if isinstance(each, Missed)}

    def conclude(self, *, skip_unreachable: bool = False) -> int:
        """Names what was missed on standard error. Returns MISSED if that is a failure, otherwise 0."""
        for fault in self.faults:
            remark(fault)
        missed = self.missed
        skipped = [name for name, each in missed.items() if skip_unreachable and each.unreachable]
        failed = [name for name, each in missed.items() if not (skip_unreachable and each.unreachable)]
        for verb, names in (("skipped", skipped), ("missed", failed)):
            if names:
                share = f"{len(names):,} of {counted(len(self.outcomes), 'database')}"
                remark(f"{verb} {share}: {some_of(names)}; fix the cause and run the command again")
        return MISSED if failed or self.faults else 0


def covers_all(context: click.Context, settings: Settings) -> bool:
    """Whether there are several databases, and --database chooses none."""
    return settings.databases.is_present and CHOSEN not in context.meta


async def one_database(context: click.Context, settings: Settings | None = None) -> Settings:
    """Returns the settings for a command that works on one database. Raises UsageError unless it is clear which."""
    settings = settings or load_settings(context)
    if covers_all(context, settings):
        raise click.UsageError(
            "multiple databases are configured, but this command works on one at a time: pass --database NAME; "
            "`relay status` shows the names"
        )
    if (name := context.meta.get(CHOSEN)) is None:
        return settings
    if not settings.databases.is_present:
        raise click.UsageError(
            "--database requires a databases section, but this configuration has only database.dsn; omit the option"
        )
    directory = Directory(lambda: settings)
    if name not in directory.members:
        await directory.refresh()
    return settings.on(directory.member(name))


async def work_on_all(
    context: click.Context,
    settings: Settings,
    work: Callable[[Settings], Awaitable[int | None]],
    *,
    skip_unreachable: bool = False,
    needs_rows: bool = True,
) -> int:
    """Runs `work`, which prints its own result, on each database. Returns MISSED, or else its highest exit code.

    Work that only reads, or that comes before the first row as in a first deployment, passes `needs_rows=False`.
    """
    if skip_unreachable and CHOSEN in context.meta:
        raise click.UsageError("--skip-unreachable and --database cannot be combined")
    covered = await cover(context, settings, work, needs_rows=needs_rows)
    codes = [code or 0 for code in covered.results.values()]
    return covered.conclude(skip_unreachable=skip_unreachable) or max(codes, default=0)


async def read_all(context: click.Context, settings: Settings, read: Callable[[Settings], Awaitable[T]]) -> Covered[T]:
    """Runs `read` on each database. A remark or an error that several of them cause is printed once."""
    if not covers_all(context, settings):
        return await cover(context, settings, read)
    remarks: dict[str, list[str]] = {}

    async def quietly(own: Settings) -> T:
        SUBJECT.set(Subject(own.database.name, among_all=True, held=remarks.setdefault(own.database.name, [])))
        return await read(own)

    covered = await cover(context, settings, quietly, quiet=True)
    told = {name: remarks[name] if isinstance(each, Done) else _why(each) for name, each in covered.outcomes.items()}
    remark_once(told, several=True)
    return covered


def remark_once(remarks: Mapping[str, Sequence[str]], *, several: bool) -> None:
    """Prints the remarks of each database; of `several`, each sentence once, after the names of those that have it."""
    for sentence, names in shared(remarks).items():
        remark(Sentence(some_of(names), ": ", on_databases(sentence, names)) if several else sentence)


def shared(by_database: Mapping[str, Sequence[T]]) -> dict[T, list[str]]:
    """Returns each value with the databases that have it."""
    whose: dict[T, list[str]] = {}
    for name, values in by_database.items():
        for each in values:
            whose.setdefault(each, []).append(name)
    return whose


async def cover(
    context: click.Context,
    settings: Settings,
    work: Callable[[Settings], Awaitable[T]],
    *,
    endless: bool = False,
    quiet: bool = False,
    needs_rows: bool = False,
) -> Covered[T]:
    """Runs `work` on each database, and says on standard error which fail. With one database it raises the error.

    Work that is `endless` runs on all databases at once. If `quiet`, the caller says which fail. If it `needs_rows`, an
    empty list is a fault: replicas ignore such a list, so they may serve databases that the work does not reach.
    """
    if not covers_all(context, settings):
        own = await one_database(context, settings)
        return Covered({own.database.name: Done(await work(own))})
    directory = Directory(lambda: settings)
    await directory.refresh()
    if directory.lists_nothing and not (needs_rows or directory.members):
        remark(_NO_ROWS)

    async def named(section: DatabaseSection) -> T:
        SUBJECT.set(Subject(section.name, among_all=True))
        return await work(settings.on(section))

    if endless and len(directory.members) > _MOST_FOLLOWED:
        raise click.UsageError(
            f"this command keeps a connection open to each database, so it follows at most {_MOST_FOLLOWED}, but "
            f"there are {len(directory.members):,}: pass --database NAME"
        )
    at_once = _MOST_FOLLOWED if endless else AT_ONCE
    fan_out = FanOut(directory.members, named, at_once=at_once, ended=None if quiet else _tell)
    outcomes = await (fan_out.run() if endless else _with_progress(fan_out))
    absent = {name: each for name, each in outcomes.items() if _is_absent(each)}
    present = {name: each for name, each in outcomes.items() if name not in absent}
    covered = Covered(present, directory.faults, of_list(directory))
    if absent and not (covered.results or covered.missed or covered.faults):
        raise next(iter(Covered(absent).missed.values())).error
    return Covered(covered.outcomes, [_STILL_SERVED]) if needs_rows and directory.lists_nothing else covered


def _is_absent(outcome: Outcome[T]) -> bool:
    return isinstance(outcome, Missed) and isinstance(outcome.error, _ABSENT)


def _why(outcome: Outcome[T]) -> list[str]:
    """Why the work was not done."""
    if isinstance(outcome, Duplicate):
        return [outcome.sentence]
    return str(outcome.error).splitlines() if isinstance(outcome, Missed) and not _is_absent(outcome) else []


def _tell(name: str, outcome: Outcome[T]) -> None:
    remark_once({name: _why(outcome)}, several=True)


async def _with_progress(fan_out: FanOut[T]) -> dict[str, Outcome[T]]:
    total = len(fan_out.unfinished)

    async def report() -> None:
        while True:
            await asyncio.sleep(_PROGRESS_S)
            left = fan_out.unfinished
            remark(f"{total - len(left):,} of {counted(total, 'database')} finished; waiting for {some_of(left)}")

    reporting = asyncio.create_task(report())
    try:
        return await fan_out.run()
    except asyncio.CancelledError:
        remark(f"not finished: {some_of(fan_out.unfinished)}; run the command again")
        raise
    finally:
        reporting.cancel()
