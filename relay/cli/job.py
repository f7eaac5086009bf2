"""`relay job`: commands that list, inspect, retry, cancel and erase jobs in any status."""

import asyncio
import functools
from collections.abc import Iterator, Sequence
from typing import Any

import click

from relay.cli import output
from relay.cli.bulk import change_jobs, has_filter, resolve_and_print_range, validate_and_change_jobs
from relay.cli.groups import SuggestingGroup
from relay.cli.job_output import job_text, jobs_text, scope_job_commands
from relay.cli.lists import IncrementalPrinter, ListResult, print_list, print_results
from relay.cli.multidb.targets import select_database, targets_all
from relay.cli.options import (
    JOB_ID,
    SEND_AGAIN_EPILOG,
    add_options,
    bulk_options,
    discard_reason_option,
    error_option,
    filter_options,
    ids_argument,
    json_option,
    not_blank,
    tenant_option,
)
from relay.cli.printing import OUTPUT_CONTEXT
from relay.cli.progress import ProgressDisplay
from relay.cli.runner import async_command, current_actor, load_settings, open_database, stop_on_signal
from relay.config import Settings
from relay.errors import StoppedError
from relay.model.discard import ALL_REASONS
from relay.model.endpoints import ALL_ENDPOINTS, is_endpoint
from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.bulk.erasure import Erasure
from relay.operator.bulk.retries import Retries
from relay.operator.destinations.registry import Destinations
from relay.operator.jobs.search.cursor import Cursor, parse_cursor
from relay.operator.jobs.search.listing import JobPage, ListedJob, list_jobs
from relay.operator.jobs.search.query import SORTS, STATUS_FILTERS, JobQuery
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs, add_request_preview
from relay.operator.timers import timer_list_command
from relay.tasks import run_until
from relay.text.counts import pluralize


@click.group(cls=SuggestingGroup)
def job() -> None:
    """List, inspect, retry, cancel or erase jobs."""


def _cursor_callback(context: click.Context, parameter: click.Parameter, value: str | None) -> Cursor | None:
    try:
        return None if value is None else parse_cursor(value)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from error


@job.command()
@click.argument("id_or_key", metavar="ID|KEY")
@click.option("--key", "by_key", is_flag=True, help="Treat the argument as an idempotency key, even if it is numeric.")
@click.option(
    "--payload",
    "content",
    is_flag=True,
    help="Also show the payload, headers and request body.",
)
@json_option
@async_command
async def show(context: click.Context, *, id_or_key: str, by_key: bool, content: bool, as_json: bool) -> None:
    """Show a job's details and explain why it has not been delivered.

    For a failing job, the output starts with how often it has failed, when it is retried and when the relay gives up.

    You can look up a job by id, Relay-Sequence or idempotency key. A key can match multiple jobs, one per destination.
    Searching by key scans every job, newest first, and prints matches as they are found. Press Ctrl-C to stop the
    search. With --json, jobs are scanned and printed in id order.

    \b
    Example: relay job show 4711
    """
    settings = await select_database(context)
    limits, destinations, separator = settings.retry_limits(), settings.destinations_without_secrets(), ""
    async with open_database(settings) as database:
        with ProgressDisplay() as progress:
            jobs = Jobs(database, actor=current_actor())
            async for matches in jobs.search(
                id_or_key,
                by_key=by_key,
                attempt_limits=settings.max_attempts_by_destination(),
                content=content,
                in_id_order=as_json,
                progress=progress,
            ):
                for match in matches:
                    details = scope_job_commands(await add_request_preview(match, destinations, settings.database.name))
                    progress.echo(output.as_json(details) if as_json else separator + job_text(details, limits))
                    separator = "\n"


@job.command(name="list")
@click.option(
    "--status",
    type=click.Choice(STATUS_FILTERS),
    help="Filter by status. `waiting` matches both pending and blocked jobs.",
)
@add_options(tenant_option, *filter_options("inserted"), error_option)
@discard_reason_option(ALL_REASONS, "Filter by the reason a job was discarded.")
@click.option("--idempotency-key", metavar="KEY", help="Filter by idempotency key.")
@click.option(
    "--payload",
    metavar="PATH",
    callback=not_blank,
    help="Filter payloads with a JSON path expression, such as `$.customer.id == 42`. Requires --since.",
)
@click.option("--sort", type=click.Choice(SORTS), help="Sort by job id (with --entity, by Relay-Sequence).")
@click.option(
    "--limit", default=50, show_default=True, type=click.IntRange(1, 1_000), help="Maximum number of results."
)
@click.option(
    "--cursor",
    callback=_cursor_callback,
    help="Fetch the next page, using the cursor printed by the previous command.",
)
@json_option
@async_command
async def list_(context: click.Context, /, *, limit: int, cursor: Cursor | None, as_json: bool, **options: Any) -> int:
    """List jobs in any status, newest first.

    Matches are printed as they are found, until --limit is reached or all jobs have been scanned. Press Ctrl-C to stop
    the search. If there may be more matches, a --cursor value for the next page is printed to standard error.

    With --status, only done and discarded jobs are listed newest first. Pending jobs are listed in the order that
    replicas claim them, blocked and waiting jobs by destination, entity and id, dead jobs by destination and id, and
    running and unrouted jobs oldest first. With both --destination and --entity, pending jobs are listed by id. With
    --tenant and no specific destination, pending, blocked, waiting and unrouted jobs are listed newest first if
    endpoints are enabled. With --entity, Relay-Sequence replaces the id in these orders.

    Bulk commands have their own order, so their --limit can select other jobs than this list shows.

    To list the jobs for all customer endpoints, pass --destination 'ep.*'. With multiple databases, --limit applies per
    database.

    \b
    Example: relay job list --tenant acme --entity orders:42
    Example: relay job list --destination billing --since 2h --json | jq .id
    """
    status, payload, sort = options.pop("status"), options.pop("payload"), options.pop("sort")
    _check_payload_range(payload, options)
    settings = load_settings(context)
    if cursor is not None:
        await select_database(context, settings)

    stop, partial_results = asyncio.Event(), dict[str, ListResult[ListedJob]]()
    is_multidb, printer = targets_all(context, settings), IncrementalPrinter(jobs_text, as_json=as_json)

    async def read(db_settings: Settings) -> ListResult[ListedJob]:
        async with open_database(db_settings) as database:
            selection, time_range = await resolve_and_print_range(database, Selection(**options), "inserted")
            command = await timer_list_command(database, entity_key=selection.entity_key, tenant=selection.tenant)
            timer_notices = [f"timers are not listed here; see `{command}`"] if command else []

            def record_page(page: JobPage) -> None:
                # Print rows early only for a single database. Concurrent searches would interleave their output.
                if not (is_multidb or page.complete):
                    printer.print(page.jobs, time_range, db_settings.database.name, progress.echo)
                notices = [*timer_notices, *_page_notices(page, selection, has_payload_filter=bool(payload))]
                partial_results[db_settings.database.name] = ListResult(
                    page.jobs[len(printer.printed_rows) :], time_range, notices
                )

            query = JobQuery(selection, status, payload=payload, sort=sort)
            try:
                with ProgressDisplay() as progress:
                    page = await list_jobs(
                        database,
                        query,
                        limit=limit,
                        cursor=cursor,
                        max_batches=None,
                        progress=progress,
                        on_partial_page=record_page,
                    )
            except ValueError as error:
                raise click.UsageError(str(error)) from error
            record_page(page)
            if not page.jobs and options["destination"] not in {None, ALL_ENDPOINTS}:
                await Destinations(database).reject_unknown_filter(options["destination"], db_settings.destinations)
        return partial_results[db_settings.database.name]

    def text(jobs: Sequence[ListedJob]) -> str:
        return (
            "no match so far"
            if stop.is_set() and not (jobs or printer.printed_rows)
            else printer.format_remaining(jobs)
        )

    with stop_on_signal(stop):
        code = await run_until(stop, print_list(context, settings, read, text, as_json=as_json))
    if code is None:
        print_results(partial_results, text, multidb=is_multidb, as_json=as_json)
    if code is None or stop.is_set():
        raise StoppedError("interrupted")
    return code


def _check_payload_range(payload: str | None, options: dict[str, Any]) -> None:
    if payload and options["since"] is None:
        raise click.UsageError("--payload needs --since: payloads have no index")


def _page_notices(page: JobPage, selection: Selection, *, has_payload_filter: bool) -> Iterator[str]:
    has_endpoint_dead_letters = any(
        listed.status == "dead" and is_endpoint(listed.destination or "") for listed in page.jobs
    )
    if has_endpoint_dead_letters and selection.tenant is None and selection.one_destination is None:
        yield (
            "`relay dead redrive` and `relay dead discard` exclude dead letters of endpoints unless you select them "
            "by ID, --tenant or --destination"
        )
    if has_payload_filter:
        yield f"{pluralize(page.payloads, 'payload')} examined"
    if page.unsearched_notice:
        yield page.unsearched_notice
    if page.cursor is not None:
        reason = "more jobs match" if page.complete else "not all jobs were examined"
        database = f"--database {name} " if (name := OUTPUT_CONTEXT.get().database) else ""
        yield f"{reason}; continue with {database}--cursor {page.cursor}"


@job.command(epilog=SEND_AGAIN_EPILOG)
@add_options(ids_argument, tenant_option, *filter_options("inserted"), error_option)
@click.option("--all", "everything", is_flag=True, help="Select all jobs that are waiting for a retry.")
@click.option("--reset-attempts", is_flag=True, help="Also give each job a full set of new attempts.")
@add_options(*bulk_options("in the order described above"))
@json_option
@async_command
async def retry(context: click.Context, /, *, reset_attempts: bool, **options: Any) -> int:
    """Retry jobs immediately instead of waiting for their backoff delay.

    Use this command after a receiver recovers. It preserves idempotency keys and per-entity ordering. Previous attempts
    still count toward the limit unless you pass --reset-attempts.

    If a destination's circuit breaker is open, also run `relay resume --now`. Failing customer endpoints need no extra
    step: they are tried immediately, even if the selected jobs were already due. To retry dead letters, use `relay dead
    redrive`.

    --limit selects jobs by destination, priority and retry time, after any due jobs of failing endpoints. With
    --entity, it selects by destination and Relay-Sequence. With --tenant, it selects the oldest first if endpoints are
    enabled. `relay job list` can have a different order, so pass IDs to retry the jobs that it shows.

    \b
    Example: relay job retry --destination billing --dry-run
    """
    return await validate_and_change_jobs(
        context, Retries, functools.partial(Retries.retry, reset_attempts=reset_attempts), **options
    )


@job.command()
@click.argument("job_id", metavar="[ID]", required=False, type=JOB_ID)
@add_options(tenant_option, *filter_options("inserted"))
@click.option(
    "--unrouted", is_flag=True, help="Select jobs that have no subscriber, instead of pending and blocked jobs."
)
@add_options(*bulk_options("in the order described above"))
@json_option
@async_command
async def cancel(
    context: click.Context,
    /,
    *,
    job_id: int | None,
    dry_run: bool,
    by: str,
    why: str | None,
    as_json: bool,
    **options: Any,
) -> int:
    """Cancel jobs so that they are not delivered.

    Pass an ID to cancel one pending, blocked, dead or unrouted job. Use filters to cancel all matching pending and
    blocked jobs. A running job cannot be cancelled because its request is already in flight.

    --limit selects jobs by destination, entity and id, and then jobs without an entity in the order that replicas claim
    them. It selects the oldest first (by id) with --unrouted, or with --tenant if endpoints are enabled. With
    --entity, Relay-Sequence replaces the id. `relay job list` can have a different order, so pass an ID to cancel a job
    that it shows.

    A cancelled job has the status `discarded` until retention deletes it. Delivery continues with the next job for the
    same entity.

    \b
    Example: relay job cancel 4711 --why "order 42 was withdrawn"
    Example: relay job cancel --destination billing --until 7d --dry-run
    """
    _check_selection(job_id, options)
    if job_id is None:
        return await change_jobs(
            context, WaitingJobs, WaitingJobs.cancel, dry_run=dry_run, by=by, why=why, as_json=as_json, **options
        )
    async with open_database(await select_database(context), wake=not dry_run) as database:
        cancelled = await Jobs(database, actor=by).cancel(job_id, why, dry_run=dry_run)
    text = f"is {cancelled.was}, and would be cancelled" if dry_run else f"cancelled; it was {cancelled.was}"
    click.echo(output.as_json(cancelled) if as_json else f"job {job_id} {text}")
    return 0


@job.command()
@ids_argument
@click.option("--entity", "entity_key", metavar="KEY", callback=not_blank, help="Select all jobs with this entity key.")
@click.option("--idempotency-key", metavar="KEY", callback=not_blank, help="Select all jobs with this idempotency key.")
@click.option("--discard", is_flag=True, help="Also discard and erase undelivered jobs, and delete matching timers.")
@add_options(*bulk_options("oldest first (by id)"))
@json_option
@async_command
async def erase(context: click.Context, /, *, discard: bool, **options: Any) -> int:
    """Permanently erase the content of jobs, for example to delete personal data.

    This erases each job's body, headers, entity key and stored responses. Ids, idempotency keys, tenants, topics,
    timestamps and trace ids are kept. Erased jobs are discarded and can never be sent again.

    The --why option is required. Selecting jobs by key instead of by ID can scan the entire table, in batches.

    Rejected jobs and timers do not count toward --limit.

    \b
    Example: relay job erase --entity customers:42 --why "request 17" --dry-run
    """
    if bool(options["ids"]) + sum(options[name] is not None for name in ("entity_key", "idempotency_key")) != 1:
        raise click.UsageError("pass IDs, --entity or --idempotency-key")
    if not (options["why"] or "").strip():
        raise click.UsageError("--why is required: it is the only record of the reason")
    if options["limit"] and options["limit"] < len(set(options["ids"])):
        raise click.UsageError("--limit is lower than the number of IDs: omit it, or pass fewer IDs")
    return await change_jobs(context, Erasure, functools.partial(Erasure.erase, discard=discard), **options)


def _check_selection(job_id: int | None, options: dict[str, Any]) -> None:
    is_bulk = has_filter(options) or options["unrouted"]
    if job_id is None and not is_bulk:
        raise click.UsageError("nothing selected: pass an ID, a filter such as --destination, or --unrouted")
    if job_id is not None and is_bulk:
        raise click.UsageError("an ID and filters cannot be combined")
    if job_id is not None and (options["limit"] or options["rate_per_s"]):
        raise click.UsageError("--limit and --rate cannot be combined with an ID")
    if options["unrouted"] and options["destination"] is not None:
        raise click.UsageError("--unrouted and --destination cannot be combined: an unrouted job has no destination")
