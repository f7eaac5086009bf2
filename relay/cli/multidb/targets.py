"""Which databases a command works on: the single one, the one that --database names, or all of several."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

import click

from relay.cli.printing import OUTPUT_CONTEXT, OutputContext, print_notice
from relay.cli.runner import DATABASE_META_KEY, load_settings
from relay.config import Settings
from relay.config.sections import DatabaseSection
from relay.errors import NotFoundError, UnknownDestinationError
from relay.model.finding import Finding
from relay.multidb.directory import Directory
from relay.multidb.fan_out import MAX_CONCURRENT_DATABASES, Done, Duplicate, Failed, FanOut, Outcome
from relay.multidb.findings import list_findings
from relay.text.commands import scope_to_databases
from relay.text.counts import join_names, pluralize
from relay.text.messages import Message

T = TypeVar("T")

#: The exit code of a command that has not reached all databases.
EXIT_PARTIAL_FAILURE = 7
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
class FanOutResult(Generic[T]):
    """The outcome for each database by name, and the faults of their list. A single database has the name ""."""

    outcomes: Mapping[str, Outcome[T]]
    list_errors: Sequence[str] = ()
    #: The same faults as findings, and that the list is empty.
    findings: Sequence[Finding] = ()

    @property
    def results(self) -> dict[str, T]:
        """What the work has returned."""
        return {name: each.result for name, each in self.outcomes.items() if isinstance(each, Done)}

    @property
    def failures(self) -> dict[str, Failed]:
        """The databases on which it has failed."""
        return {name: each for name, each in self.outcomes.items() if isinstance(each, Failed)}

    def report_failures(self, *, skip_unreachable: bool = False) -> int:
        """Names what was missed on standard error. Returns MISSED if that is a failure, otherwise 0."""
        for fault in self.list_errors:
            print_notice(fault)
        missed = self.failures
        skipped = [name for name, each in missed.items() if skip_unreachable and each.unreachable]
        failed = [name for name, each in missed.items() if not (skip_unreachable and each.unreachable)]
        for verb, names in (("skipped", skipped), ("missed", failed)):
            if names:
                share = f"{len(names):,} of {pluralize(len(self.outcomes), 'database')}"
                print_notice(f"{verb} {share}: {join_names(names)}; fix the cause and run the command again")
        return EXIT_PARTIAL_FAILURE if failed or self.list_errors else 0


def targets_all(context: click.Context, settings: Settings) -> bool:
    """Whether there are several databases, and --database chooses none."""
    return settings.databases.is_present and DATABASE_META_KEY not in context.meta


async def select_database(context: click.Context, settings: Settings | None = None) -> Settings:
    """Returns the settings for a command that works on one database. Raises UsageError unless it is clear which."""
    settings = settings or load_settings(context)
    if targets_all(context, settings):
        raise click.UsageError(
            "multiple databases are configured, but this command works on one at a time: pass --database NAME; "
            "`relay status` shows the names"
        )
    if (name := context.meta.get(DATABASE_META_KEY)) is None:
        return settings
    if not settings.databases.is_present:
        raise click.UsageError(
            "--database requires a databases section, but this configuration has only database.dsn; omit the option"
        )
    directory = Directory(lambda: settings)
    if name not in directory.members:
        await directory.refresh()
    return settings.for_database(directory.member(name))


async def run_on_all(
    context: click.Context,
    settings: Settings,
    work: Callable[[Settings], Awaitable[int | None]],
    *,
    skip_unreachable: bool = False,
    reject_empty_list: bool = True,
) -> int:
    """Runs `work`, which prints its own result, on each database. Returns MISSED, or else its highest exit code.

    Work that only reads, or that comes before the first row as in a first deployment, passes `reject_empty_list=False`.
    """
    if skip_unreachable and DATABASE_META_KEY in context.meta:
        raise click.UsageError("--skip-unreachable and --database cannot be combined")
    covered = await run_per_database(context, settings, work, reject_empty_list=reject_empty_list)
    codes = [code or 0 for code in covered.results.values()]
    return covered.report_failures(skip_unreachable=skip_unreachable) or max(codes, default=0)


async def read_all(
    context: click.Context, settings: Settings, read: Callable[[Settings], Awaitable[T]]
) -> FanOutResult[T]:
    """Runs `read` on each database. A remark or an error that several of them cause is printed once."""
    if not targets_all(context, settings):
        return await run_per_database(context, settings, read)
    remarks: dict[str, list[str]] = {}

    async def quietly(own: Settings) -> T:
        OUTPUT_CONTEXT.set(
            OutputContext(
                own.database.name, all_databases=True, notice_buffer=remarks.setdefault(own.database.name, [])
            )
        )
        return await read(own)

    covered = await run_per_database(context, settings, quietly, quiet=True)
    told = {name: remarks[name] if isinstance(each, Done) else _why(each) for name, each in covered.outcomes.items()}
    print_merged_notices(told, multidb=True)
    return covered


def print_merged_notices(notices: Mapping[str, Sequence[str]], *, multidb: bool) -> None:
    """Prints the remarks of each database; of `several`, each sentence once, after the names of those that have it."""
    for sentence, names in group_by_value(notices).items():
        print_notice(Message(join_names(names), ": ", scope_to_databases(sentence, names)) if multidb else sentence)


def group_by_value(by_database: Mapping[str, Sequence[T]]) -> dict[T, list[str]]:
    """Returns each value with the databases that have it."""
    whose: dict[T, list[str]] = {}
    for name, values in by_database.items():
        for each in values:
            whose.setdefault(each, []).append(name)
    return whose


async def run_per_database(
    context: click.Context,
    settings: Settings,
    work: Callable[[Settings], Awaitable[T]],
    *,
    streaming: bool = False,
    quiet: bool = False,
    reject_empty_list: bool = False,
) -> FanOutResult[T]:
    """Runs `work` on each database, and says on standard error which fail. With one database it raises the error.

    Work that is `endless` runs on all databases at once. If `quiet`, the caller says which fail. If it `reject_empty_list`, an
    empty list is a fault: replicas ignore such a list, so they may serve databases that the work does not reach.
    """
    if not targets_all(context, settings):
        own = await select_database(context, settings)
        return FanOutResult({own.database.name: Done(await work(own))})
    directory = Directory(lambda: settings)
    await directory.refresh()
    if directory.is_list_empty and not (reject_empty_list or directory.members):
        print_notice(_NO_ROWS)

    async def named(section: DatabaseSection) -> T:
        OUTPUT_CONTEXT.set(OutputContext(section.name, all_databases=True))
        return await work(settings.for_database(section))

    if streaming and len(directory.members) > _MOST_FOLLOWED:
        raise click.UsageError(
            f"this command keeps a connection open to each database, so it follows at most {_MOST_FOLLOWED}, but "
            f"there are {len(directory.members):,}: pass --database NAME"
        )
    at_once = _MOST_FOLLOWED if streaming else MAX_CONCURRENT_DATABASES
    fan_out = FanOut(directory.members, named, concurrency=at_once, on_outcome=None if quiet else _tell)
    outcomes = await (fan_out.run() if streaming else _with_progress(fan_out))
    absent = {name: each for name, each in outcomes.items() if _is_absent(each)}
    present = {name: each for name, each in outcomes.items() if name not in absent}
    covered = FanOutResult(present, directory.faults, list_findings(directory))
    if absent and not (covered.results or covered.failures or covered.list_errors):
        raise next(iter(FanOutResult(absent).failures.values())).error
    return FanOutResult(covered.outcomes, [_STILL_SERVED]) if reject_empty_list and directory.is_list_empty else covered


def _is_absent(outcome: Outcome[T]) -> bool:
    return isinstance(outcome, Failed) and isinstance(outcome.error, _ABSENT)


def _why(outcome: Outcome[T]) -> list[str]:
    """Why the work was not done."""
    if isinstance(outcome, Duplicate):
        return [outcome.message]
    return str(outcome.error).splitlines() if isinstance(outcome, Failed) and not _is_absent(outcome) else []


def _tell(name: str, outcome: Outcome[T]) -> None:
    print_merged_notices({name: _why(outcome)}, multidb=True)


async def _with_progress(fan_out: FanOut[T]) -> dict[str, Outcome[T]]:
    total = len(fan_out.unfinished)

    async def report() -> None:
        while True:
            await asyncio.sleep(_PROGRESS_S)
            left = fan_out.unfinished
            print_notice(
                f"{total - len(left):,} of {pluralize(total, 'database')} finished; waiting for {join_names(left)}"
            )

    reporting = asyncio.create_task(report())
    try:
        return await fan_out.run()
    except asyncio.CancelledError:
        print_notice(f"not finished: {join_names(fan_out.unfinished)}; run the command again")
        raise
    finally:
        reporting.cancel()
