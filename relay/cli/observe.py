"""The commands that show the outbox as a whole and change nothing: `status`, `tail` and `operations`."""

import asyncio
import contextlib
from dataclasses import dataclass, replace

import click

from relay.cli import output
from relay.cli.job_output import attempt_text
from relay.cli.lists import ListResult, limit_notices, print_list
from relay.cli.multidb.overview import build_overviews, overview_json, overview_text
from relay.cli.multidb.targets import read_all, run_per_database, select_database, targets_all
from relay.cli.options import (
    JOB_ID,
    LIMIT,
    complete_destination,
    destination_option,
    json_option,
)
from relay.cli.printing import OUTPUT_CONTEXT, print_notice
from relay.cli.progress import ProgressDisplay
from relay.cli.runner import async_command, load_settings, open_database, stop_on_signal
from relay.cli.status_output import destination_text, status_text
from relay.config import Settings
from relay.config.resolve import resolve_destination
from relay.database.connection.pool import Database
from relay.errors import UnknownDestinationError
from relay.model.delivery import MAX_ID
from relay.model.endpoints import ALL_ENDPOINTS
from relay.model.finding import OUTAGE_CODES, Finding
from relay.multidb.findings import copy_findings
from relay.operator.destinations.configured import DestinationView, describe_config
from relay.operator.destinations.registry import Destinations, unknown_destination_error
from relay.operator.findings.diagnosis import diagnose, sample_job_hashes
from relay.operator.findings.facts import ExpectedConfig
from relay.operator.jobs.tail import tail as follow
from relay.operator.status.audit_log import Operation, audit_log
from relay.operator.status.snapshot import Status
from relay.tasks import run_until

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
    if targets_all(context, settings):
        code, findings = await _print_all(context, settings, destination, details=details, as_json=as_json)
    else:
        own = await select_database(context, settings)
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
    shown = None if own is None else describe_config(resolve_destination(destination, own, []))
    view = _OneDestination(found.destinations[0], shown, found.findings)
    output.print_result(view, destination_text(view, found.counted_at, found.findings), json=as_json)
    return found.findings


async def _print_all(
    context: click.Context, settings: Settings, destination: str | None, *, details: bool, as_json: bool
) -> tuple[int, list[Finding]]:
    jobs: dict[str, frozenset[int]] = {}

    async def read(own: Settings) -> Status:
        async with open_database(own) as database:
            jobs[own.database.name] = await sample_job_hashes(database)
            return await _status(database, own, destination)

    covered = await read_all(context, settings, read)
    databases = build_overviews(covered.outcomes, copy_findings(jobs))
    if not as_json:
        click.echo(overview_text(databases, covered.findings, details=details))
    else:
        for each in databases:
            click.echo(overview_json(each, covered.findings))
    return covered.report_failures(), [*covered.findings, *(found for each in databases for found in each.findings)]


async def _status(database: Database, settings: Settings, destination: str | None) -> Status:
    """Returns the status of a database; with a `destination`, only what concerns that."""
    with ProgressDisplay() as progress:
        found = await diagnose(database, ExpectedConfig.from_settings(settings), may_count=True, progress=progress)
    if destination is None:
        return found
    known = {each.name: each for each in found.destinations}
    # Among all databases, one that raises this is left out, which would hide that it lacks a configured destination.
    if destination not in known and not (OUTPUT_CONTEXT.get().all_databases and destination in settings.destinations):
        raise UnknownDestinationError(unknown_destination_error(destination, known))
    lanes = [each for each in found.lanes if each.destination == destination]
    findings = [each for each in found.findings if each.destination == destination or each.code in OUTAGE_CODES]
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
                await Destinations(database).reject_unknown_filter(destination, own.destinations)
            with contextlib.nullcontext() if several else stop_on_signal(stop):
                async for each in follow(
                    database, stop, destination=destination, entity_key=entity_key, warn=print_notice
                ):
                    output.print_result(each, attempt_text(each), json=as_json)

    several = targets_all(context, settings)
    with stop_on_signal(stop) if several else contextlib.nullcontext():
        covered = await run_per_database(context, settings, lambda own: run_until(stop, work(own)), streaming=True)
    return covered.report_failures()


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
        await select_database(context, settings)

    counts = list[int]()

    async def read(own: Settings) -> ListResult[Operation]:
        async with open_database(own) as database:
            entries = await audit_log(database, destination=destination, job_id=job_id, limit=min(limit + 1, MAX_ID))
        counts.append(len(entries))
        return ListResult(entries[:limit])

    def newest(rows: list[tuple[str, Operation]]) -> list[tuple[str, Operation]]:
        return sorted(rows, key=lambda row: row[1].at, reverse=True)[:limit]

    code = await print_list(context, settings, read, output.operations_text, as_json=as_json, merge=newest)
    for sentence in limit_notices(limit, has_more=sum(counts) > limit):
        print_notice(sentence)
    return code
