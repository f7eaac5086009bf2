"""The read-only monitoring commands: `relay status`, `relay tail` and `relay operations`."""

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

#: The exit code of `relay status --fail-on-findings` if there is at least one finding.
_EXIT_HAS_FINDINGS = 8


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
        db_settings = await select_database(context, settings)
        code, findings = 0, await _print_one(db_settings, destination, details=details, as_json=as_json)
    return code or (_EXIT_HAS_FINDINGS if fail_on_findings and findings else 0)


async def _print_one(settings: Settings, destination: str | None, *, details: bool, as_json: bool) -> list[Finding]:
    async with open_database(settings) as database:
        snapshot = await _read_status(database, settings, destination)
    snapshot = replace(
        snapshot, findings=[finding.in_database(settings.database.name) for finding in snapshot.findings]
    )
    if destination is None:
        output.print_result(snapshot, status_text(snapshot, details=details), json=as_json)
        return snapshot.findings
    section = settings.destinations.get(destination)
    # Ignore errors about credentials that are missing on this machine, because the output never includes credentials.
    configured = None if section is None else describe_config(resolve_destination(destination, section, []))
    view = _OneDestination(snapshot.destinations[0], configured, snapshot.findings)
    output.print_result(view, destination_text(view, snapshot.counted_at, snapshot.findings), json=as_json)
    return snapshot.findings


async def _print_all(
    context: click.Context, settings: Settings, destination: str | None, *, details: bool, as_json: bool
) -> tuple[int, list[Finding]]:
    job_hashes: dict[str, frozenset[int]] = {}

    async def read(db_settings: Settings) -> Status:
        async with open_database(db_settings) as database:
            job_hashes[db_settings.database.name] = await sample_job_hashes(database)
            return await _read_status(database, db_settings, destination)

    fan_out = await read_all(context, settings, read)
    databases = build_overviews(fan_out.outcomes, copy_findings(job_hashes))
    if not as_json:
        click.echo(overview_text(databases, fan_out.findings, details=details))
    else:
        for overview in databases:
            click.echo(overview_json(overview, fan_out.findings))
    return fan_out.report_failures(), [
        *fan_out.findings,
        *(finding for overview in databases for finding in overview.findings),
    ]


async def _read_status(database: Database, settings: Settings, destination: str | None) -> Status:
    """Returns a database's status. If `destination` is given, keeps only the parts that concern that destination."""
    with ProgressDisplay() as progress:
        snapshot = await diagnose(database, ExpectedConfig.from_settings(settings), may_count=True, progress=progress)
    if destination is None:
        return snapshot
    known = {entry.name: entry for entry in snapshot.destinations}
    # When the command runs on all databases, UnknownDestinationError drops this database from the output. Do not raise
    # it for a configured destination: the output must show that the destination is not registered in this database.
    if destination not in known and not (OUTPUT_CONTEXT.get().all_databases and destination in settings.destinations):
        raise UnknownDestinationError(unknown_destination_error(destination, known))
    lanes = [lane for lane in snapshot.lanes if lane.destination == destination]
    findings = [
        finding for finding in snapshot.findings if finding.destination == destination or finding.code in OUTAGE_CODES
    ]
    selected = [known[destination]] if destination in known else []
    return replace(
        snapshot, destinations=selected, lanes=lanes, unrouted=0, unrouted_more=False, endpoints=None, findings=findings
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

    async def work(db_settings: Settings) -> None:
        async with open_database(db_settings) as database:
            if destination is not None and destination != ALL_ENDPOINTS:
                await Destinations(database).reject_unknown_filter(destination, db_settings.destinations)
            with contextlib.nullcontext() if is_multidb else stop_on_signal(stop):
                async for attempt in follow(
                    database, stop, destination=destination, entity_key=entity_key, warn=print_notice
                ):
                    output.print_result(attempt, attempt_text(attempt), json=as_json)

    is_multidb = targets_all(context, settings)
    with stop_on_signal(stop) if is_multidb else contextlib.nullcontext():
        fan_out = await run_per_database(
            context, settings, lambda db_settings: run_until(stop, work(db_settings)), streaming=True
        )
    return fan_out.report_failures()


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

    async def read(db_settings: Settings) -> ListResult[Operation]:
        async with open_database(db_settings) as database:
            entries = await audit_log(database, destination=destination, job_id=job_id, limit=min(limit + 1, MAX_ID))
        counts.append(len(entries))
        return ListResult(entries[:limit])

    def newest_first(rows: list[tuple[str, Operation]]) -> list[tuple[str, Operation]]:
        return sorted(rows, key=lambda row: row[1].at, reverse=True)[:limit]

    code = await print_list(context, settings, read, output.operations_text, as_json=as_json, merge=newest_first)
    for notice in limit_notices(limit, has_more=sum(counts) > limit):
        print_notice(notice)
    return code
