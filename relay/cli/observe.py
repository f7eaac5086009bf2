"""The commands that show the outbox as a whole and change nothing: `status`, `tail` and `operations`."""

import asyncio
import contextlib
from dataclasses import dataclass, replace

import click

from relay.cli import output
from relay.cli.databases.choice import cover, covers_all, one_database, read_all
from relay.cli.databases.overview import overview_text, seen, seen_json
from relay.cli.job_output import attempt_text
from relay.cli.lists import Found, limit_remarks, print_list
from relay.cli.options import (
    JOB_ID,
    LIMIT,
    complete_destination,
    destination_option,
    json_option,
)
from relay.cli.progress import ProgressDisplay
from relay.cli.runner import async_command, load_settings, open_database, stop_on_signal
from relay.cli.status_output import destination_text, status_text
from relay.cli.voice import SUBJECT, remark
from relay.config import Settings
from relay.config.resolve import resolve_destination
from relay.database.connection.pool import Database
from relay.databases.findings import copies
from relay.errors import UnknownDestinationError
from relay.model.delivery import LARGEST_ID
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.finding import STOP_ALL, Finding
from relay.operator.destinations.configured import DestinationView, configured
from relay.operator.destinations.registry import Destinations, no_such_destination
from relay.operator.findings.facts import Expected
from relay.operator.findings.reading import examine, sampled_jobs
from relay.operator.jobs.tail import tail as follow
from relay.operator.status.audit_log import Operation, audit_log
from relay.operator.status.snapshot import Status
from relay.tasks import until

#: The exit code of `relay status --fail-on-findings`.
_HAS_FINDINGS = 8


@dataclass(frozen=True, slots=True)
class _OneDestination(DestinationView):
    findings: list[Finding]


@click.command()
@click.argument("destination", required=False, shell_complete=complete_destination)
@click.option(
    "--details", is_flag=True, help="Also show why jobs are waiting, the latest errors, and attempt and discard counts."
)
@click.option(
    "--fail-on-findings", is_flag=True, help="Exit with code 8 if any problem is found. Useful for monitoring."
)
@json_option
@async_command
async def status(
    context: click.Context, *, destination: str | None, details: bool, fail_on_findings: bool, as_json: bool
) -> int:
    """Show delivery problems, the backlog for each destination, and the running replicas.

    Each problem is reported as a finding, with its cause and a suggested fix. Pass DESTINATION to see the details for
    one destination, including its URL, limits and retry policy from the local configuration.

    The WAITING column excludes jobs that are scheduled for later. A count with a plus sign, such as `2,000+`, is a
    lower bound.

    With multiple databases, the command shows totals per destination and lists up to 20 databases, starting with any
    that have problems. With --json, it prints one line for every database, with the additional keys `database`,
    `troubles` and `error`.

    \b
    Example: relay status --json | jq '.findings[] | {code, subject, cause}'
    """
    settings = load_settings(context)
    if covers_all(context, settings):
        code, findings = await _print_all(context, settings, destination, details=details, as_json=as_json)
    else:
        own = await one_database(context, settings)
        code, findings = 0, await _print_one(own, destination, details=details, as_json=as_json)
    return code or (_HAS_FINDINGS if fail_on_findings and findings else 0)


async def _print_one(settings: Settings, destination: str | None, *, details: bool, as_json: bool) -> list[Finding]:
    async with open_database(settings) as database:
        found = await _status(database, settings, destination)
    found = replace(found, findings=[each.in_database(settings.database.name) for each in found.findings])
    if destination is None:
        output.print_result(found, status_text(found, details=details), json=as_json)
        return found.findings
    own = settings.destinations.get(destination)
    # Credentials that are missing on this machine are not shown anyway.
    shown = None if own is None else configured(resolve_destination(destination, own, []))
    view = _OneDestination(found.destinations[0], shown, found.findings)
    output.print_result(view, destination_text(view, found.counted_at, found.findings), json=as_json)
    return found.findings


async def _print_all(
    context: click.Context, settings: Settings, destination: str | None, *, details: bool, as_json: bool
) -> tuple[int, list[Finding]]:
    jobs: dict[str, frozenset[int]] = {}

    async def read(own: Settings) -> Status:
        async with open_database(own) as database:
            jobs[own.database.name] = await sampled_jobs(database)
            return await _status(database, own, destination)

    covered = await read_all(context, settings, read)
    databases = seen(covered.outcomes, copies(jobs))
    if not as_json:
        click.echo(overview_text(databases, covered.findings, details=details))
    else:
        for each in databases:
            click.echo(seen_json(each, covered.findings))
    return covered.conclude(), [*covered.findings, *(found for each in databases for found in each.findings)]


async def _status(database: Database, settings: Settings, destination: str | None) -> Status:
    """Returns the status of a database; with a `destination`, only what concerns that."""
    with ProgressDisplay() as progress:
        found = await examine(database, Expected.by(settings), may_count=True, progress=progress)
    if destination is None:
        return found
    known = {each.name: each for each in found.destinations}
    # Among all databases, one that raises this is left out, which would hide that it lacks a configured destination.
    if destination not in known and not (SUBJECT.get().among_all and destination in settings.destinations):
        raise UnknownDestinationError(no_such_destination(destination, known))
    lanes = [each for each in found.lanes if each.destination == destination]
    findings = [each for each in found.findings if each.destination == destination or each.code in STOP_ALL]
    own = [known[destination]] if destination in known else []
    return replace(
        found, destinations=own, lanes=lanes, unrouted=0, unrouted_more=False, endpoints=None, findings=findings
    )


@click.command()
@destination_option
@click.option("--entity", "entity_key", metavar="KEY", help="Filter by entity key.")
@json_option
@async_command
async def tail(context: click.Context, *, destination: str | None, entity_key: str | None, as_json: bool) -> int:
    """Stream the results of delivery attempts until you press Ctrl-C.

    The output also includes jobs that are discarded as expired, superseded or filtered. An attempt number can repeat,
    because extra retries ahead of the backoff schedule (early tries) use the number of the next planned attempt.

    The command polls the database once per second, reading up to 1,000 failed attempts and 1,000 finished jobs per
    poll, and warns if it skips any. Finished jobs are not shown if retention.done_s is 0. You can follow up to 32
    databases, using one connection per database.

    \b
    Example: relay tail --destination billing
    """
    settings, stop = load_settings(context), asyncio.Event()

    async def work(own: Settings) -> None:
        async with open_database(own) as database:
            if destination is not None and destination != ALL_ENDPOINTS:
                await Destinations(database).refuse_unknown_filter(destination, own.destinations)
            with contextlib.nullcontext() if several else stop_on_signal(stop):
                async for each in follow(database, stop, destination=destination, entity_key=entity_key, warn=remark):
                    output.print_result(each, attempt_text(each), json=as_json)

    several = covers_all(context, settings)
    with stop_on_signal(stop) if several else contextlib.nullcontext():
        covered = await cover(context, settings, lambda own: until(stop, work(own)), endless=True)
    return covered.conclude()


@click.command()
@destination_option
@click.option("--job", "job_id", metavar="ID", type=JOB_ID, help="Filter by job id.")
@click.option("--limit", default=100, show_default=True, type=LIMIT, help="Maximum number of results.")
@json_option
@async_command
async def operations(
    context: click.Context, *, destination: str | None, job_id: int | None, limit: int, as_json: bool
) -> int:
    """Show the audit log, newest entry first.

    The log records test deliveries and changes to jobs, destinations and endpoints, including changes made by tenants.

    \b
    Example: relay operations --destination billing --limit 20
    """
    settings = load_settings(context)
    if job_id is not None:
        await one_database(context, settings)

    counts = list[int]()

    async def read(own: Settings) -> Found[Operation]:
        async with open_database(own) as database:
            entries = await audit_log(
                database, destination=destination, job_id=job_id, limit=min(limit + 1, LARGEST_ID)
            )
        counts.append(len(entries))
        return Found(entries[:limit])

    def newest(rows: list[tuple[str, Operation]]) -> list[tuple[str, Operation]]:
        return sorted(rows, key=lambda row: row[1].at, reverse=True)[:limit]

    code = await print_list(context, settings, read, output.operations_text, as_json=as_json, merged=newest)
    for sentence in limit_remarks(limit, has_more=sum(counts) > limit):
        remark(sentence)
    return code
