"""`relay dead`: commands that list, inspect, redrive and discard dead letters."""

import functools
from collections.abc import Sequence
from typing import Any

import click

from relay.cli import output
from relay.cli.bulk import check_destination, resolve_and_print_range, validate_and_change_jobs, warn_endpoints_excluded
from relay.cli.groups import SuggestingGroup
from relay.cli.job_output import dead_groups_text, dead_letter_text, dead_letters_text
from relay.cli.lists import ListResult, limit_notices, print_list
from relay.cli.multidb.targets import select_database
from relay.cli.options import (
    JOB_ID,
    LIMIT,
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
from relay.cli.progress import ProgressDisplay
from relay.cli.runner import async_command, current_actor, load_settings, open_database
from relay.config import Settings
from relay.model.discard import REDRIVABLE_REASONS
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.summary import JobSummary
from relay.operator.jobs.dead_groups import DeadGroup, dead_groups
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import add_request_preview
from relay.rules.diagnosis.expired_leases import LEASE_ADVICE, advice_for_error

_exact_error_option = click.option(
    "--exact-error",
    metavar="TEXT",
    callback=not_blank,
    help="Select jobs whose last error is exactly TEXT, as shown by `relay dead groups`.",
)
_FILTER_OPTIONS = (tenant_option, *filter_options("dead-lettered"), error_option, _exact_error_option)
_CHANGE_OPTIONS = (
    ids_argument,
    *_FILTER_OPTIONS,
    click.option(
        "--all", "everything", is_flag=True, help="Select all dead letters, excluding those for customer endpoints."
    ),
    *bulk_options("in the order described above"),
)


@click.group(cls=SuggestingGroup)
def dead() -> None:
    """Manage dead letters: jobs that failed permanently and are no longer retried."""


@dead.command(name="list")
@add_options(*_FILTER_OPTIONS)
@click.option("--limit", default=100, show_default=True, type=LIMIT, help="Maximum number of results.")
@json_option
@async_command
async def list_(context: click.Context, /, *, as_json: bool, **filters: Any) -> int:
    """List dead letters and their last errors, sorted by destination and id.

    The BEHIND column shows how many jobs each dead letter is blocking.

    Dead letters for customer endpoints are excluded by default. To list them, pass --tenant, or set --destination to an
    endpoint name or to `ep.*` for all endpoints. With multiple databases, --limit applies per database.

    \b
    Example: relay dead list --destination billing --since 2h --error "503"
    """
    counts = list[int]()

    async def read(settings: Settings) -> ListResult[JobSummary]:
        async with open_database(settings) as database:
            selection, time_range = await resolve_and_print_range(database, Selection(**filters), "died")
            dead_letters = DeadLetters(database, actor=current_actor(), max_ages_s=settings.max_ages_s())
            await check_destination(database, dead_letters, selection, settings)
            warn_endpoints_excluded(selection, settings)
            with ProgressDisplay() as dead_letters.progress:
                jobs = await dead_letters.find(selection)
        counts.append(len(jobs))
        # Only JSON output needs the --limit notice, because the text table includes it in its last line.
        limit = filters["limit"]
        return ListResult(jobs, time_range, limit_notices(limit, has_more=as_json and len(jobs) == limit))

    def text(jobs: Sequence[JobSummary]) -> str:
        return dead_letters_text(jobs, reached_limit=filters["limit"] if filters["limit"] in counts else None)

    return await print_list(context, load_settings(context), read, text, as_json=as_json)


@dead.command()
@add_options(*_FILTER_OPTIONS)
@click.option(
    "--limit", default=50, show_default=True, type=click.IntRange(1, 1_000), help="Maximum number of results."
)
@json_option
@async_command
async def groups(context: click.Context, /, *, as_json: bool, limit: int, **filters: Any) -> int:
    """Group dead letters by destination, topic and last error, largest group first.

    To act on a group, repeat your filters with `relay dead redrive` or `relay dead discard`, and add the group's
    --destination, --topic and --exact-error. The BLOCKED ENTITIES column shows how many entities cannot receive later
    jobs because of the group's dead letters.

    \b
    Example: relay dead groups --since 7d
    """

    async def read(settings: Settings) -> ListResult[DeadGroup]:
        async with open_database(settings) as database:
            selection, time_range = await resolve_and_print_range(database, Selection(**filters), "died")
            await check_destination(database, DeadLetters(database, actor=current_actor()), selection, settings)
            warn_endpoints_excluded(selection, settings)
            with ProgressDisplay() as progress:
                result, _ = await dead_groups(database, selection, limit=limit, progress=progress)
        notices = [f"showing the {limit:,} largest of {result.total:,} groups"] if result.total > limit else []
        if any(advice_for_error(group.error) for group in result.groups):
            notices.append(f"for lease_expired, {LEASE_ADVICE}")
        return ListResult(result.groups, time_range, notices)

    return await print_list(context, load_settings(context), read, dead_groups_text, as_json=as_json)


@dead.command()
@click.argument("job_id", metavar="ID", type=JOB_ID)
@json_option
@async_command
async def show(context: click.Context, *, job_id: int, as_json: bool) -> None:
    """Show a dead letter's error, attempts and payload, and how many jobs it blocks.

    \b
    Example: relay dead show 4711
    """
    settings = await select_database(context)
    max_attempts = settings.max_attempts_by_destination()
    async with open_database(settings) as database:
        details = await DeadLetters(database, actor=current_actor()).show(job_id, attempt_limits=max_attempts)
    details = await add_request_preview(details, settings.destinations_without_secrets(), settings.database.name)
    click.echo(output.as_json(details) if as_json else dead_letter_text(details))


@dead.command(epilog=SEND_AGAIN_EPILOG)
@add_options(*_CHANGE_OPTIONS)
@discard_reason_option(
    REDRIVABLE_REASONS, "Select jobs discarded for this reason instead of dead letters. Scans the entire table."
)
@click.option("--force", is_flag=True, help="Redrive jobs even if they may arrive out of order.")
@click.option("--with-later", is_flag=True, help="After a delivered job, also resend its entity's later jobs.")
@json_option
@async_command
async def redrive(context: click.Context, /, *, force: bool, with_later: bool, **options: Any) -> int:
    """Requeue dead letters for delivery.

    Each job keeps its idempotency key and gets a full set of new attempts. Filters and --all exclude customer
    endpoints unless you select them with --tenant or --destination.

    --limit selects jobs by destination and id, as `relay dead list` shows them, or the oldest first (by id) with
    --discard-reason. Rejected jobs do not count toward the limit.

    To preserve ordering, a job is rejected if later jobs for the same entity may already have been delivered. Pass
    --force to send it anyway, with the Relay-Redrive: true header.

    You can also redrive a delivered job by ID until retention deletes it. If its entity has later delivered jobs,
    choose --with-later or --force.

    To redrive jobs that were discarded as expired, superseded, filtered or forbidden, pass IDs or --discard-reason.
    Unlike other filters, --discard-reason includes customer endpoints. Expiry, coalescing and payload filters do not
    apply to a redriven job, so it is sent even if it has expired.

    \b
    Example: relay dead redrive --destination billing --error "503" --rate 50 --dry-run
    Example: relay dead redrive --destination billing --discard-reason filtered --since 2h --dry-run
    """
    return await validate_and_change_jobs(
        context, DeadLetters, functools.partial(DeadLetters.redrive, force=force, with_later=with_later), **options
    )


@dead.command()
@add_options(*_CHANGE_OPTIONS)
@json_option
@async_command
async def discard(context: click.Context, /, **options: Any) -> int:
    """Discard dead letters without delivering them.

    Discarding a dead letter unblocks later jobs for the same entity. Filters and --all exclude customer endpoints
    unless you select them with --tenant or --destination.

    --limit selects jobs by destination and id, as `relay dead list` shows them.

    \b
    Example: relay dead discard 4711 4712 --why "orders were withdrawn"
    """
    return await validate_and_change_jobs(context, DeadLetters, DeadLetters.discard, **options)
