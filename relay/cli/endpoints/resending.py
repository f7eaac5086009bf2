"""The commands that resend an endpoint's jobs, and that stop a resend."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

import click

from relay.cli import output
from relay.cli.endpoints.common import change_options, name_argument, open_for_endpoint, require_job_of_endpoint
from relay.cli.options import (
    SEND_AGAIN_EPILOG,
    add_options,
    dry_run_option,
    ids_argument,
    since_option,
    topic_option,
    until_option,
    yes_option,
)
from relay.cli.printing import print_notice
from relay.cli.runner import async_command, report_on_error, require_confirmation
from relay.endpoints.scope import TenantScope
from relay.engine.resend import choice
from relay.operator.endpoints import filtered_jobs, history, resending
from relay.operator.endpoints.resend_choice import plan_jobs
from relay.operator.endpoints.resend_stop import StoppedResend, stop_all
from relay.operator.endpoints.resend_warnings import ResendWarning
from relay.operator.endpoints.resending import Resent
from relay.operator.endpoints.resending_delivered import DeliveredRange, preview, resend_delivered
from relay.text.counts import pluralize


@click.command(epilog=SEND_AGAIN_EPILOG)
@name_argument
@ids_argument
@since_option("dead-lettered (with --delivered: inserted or first delivered)")
@click.option("--delivered", is_flag=True, help="Resend a time range of delivered jobs instead of dead letters.")
@click.option("--filtered", is_flag=True, help="Resend jobs that a filter discarded, if they pass the current filter.")
@add_options(until_option("inserted or first delivered"), topic_option)
@click.option("--cursor", help="Continue a --delivered resend, using the cursor printed by the previous command.")
@click.option("--with-later", is_flag=True, help="Also resend later jobs of the same entities outside the selection.")
@click.option("--force", is_flag=True, help="Resend exactly the selection, even if old data arrives last.")
@add_options(dry_run_option, change_options)
@async_command
async def resend(
    context: click.Context,
    *,
    name: str,
    ids: tuple[int, ...],
    since: datetime | timedelta | None,
    delivered: bool,
    filtered: bool,
    until: datetime | timedelta | None,
    topic: str | None,
    cursor: str | None,
    with_later: bool,
    force: bool,
    dry_run: bool,
    by: str,
    why: str | None,
    as_json: bool,
) -> int:
    """Resend an endpoint's dead letters or delivered jobs.

    Pass IDs to resend specific jobs, or --since to resend all dead letters from that time onward, in order. Add
    --delivered to resend the delivered jobs instead, optionally narrowed with --until and --topic.

    A delivered job is followed by its entity's later delivered jobs. If those are outside the IDs, --until or --topic,
    nothing is sent unless you pass --with-later or --force. Use --dry-run to count a range's jobs first. The
    exit code is 5 if any job is skipped.

    If the receiver deduplicates, pause the endpoint before its backup is restored, and resume it after the resend.

    Resent jobs count toward the tenant's endpoints.resends_per_hour limit. That limit does not apply to
    `relay dead redrive`.

    \b
    Example: relay endpoint resend ep.3f9c0a51d2e47b8816aa --since 2h
    Example: relay endpoint resend ep.3f9c0a51d2e47b8816aa --delivered --since 6h --dry-run
    """
    if delivered and (ids or since is None):
        raise click.UsageError("--delivered requires --since, and cannot be combined with IDs")
    if filtered and (ids or delivered):
        raise click.UsageError("--filtered requires --since, and cannot be combined with IDs or --delivered")
    if not delivered and (dry_run or (until, topic, cursor) != (None, None, None)):
        raise click.UsageError("--until, --topic, --cursor and --dry-run require --delivered")
    if bool(ids) == (since is not None):
        raise click.UsageError("pass either IDs or --since")
    choice.reject_both(with_later=with_later, force=force)
    batches = list[Resent]()

    def report() -> str:
        total = _total(batches)
        # Without the cursor, the next run would start over, and a range that exceeds the quota would never finish.
        total = total if delivered else replace(total, cursor=None)
        return output.as_json(total) if as_json else _resent_text(total, dry_run=dry_run)

    async with open_for_endpoint(context, name, None if dry_run else by, why) as scope:
        with report_on_error(lambda: report() if batches else None):
            if since is None:
                await _resend_each(scope, name, ids, batches, with_later=with_later, force=force)
            elif delivered:
                selection = DeliveredRange(since, until, topic, with_later, force)
                if dry_run:
                    batches.append((await preview(scope, name, selection, cursor)).as_result())
                    _warn(batches[0].warnings)
                else:
                    await _resend_all(partial(resend_delivered, scope, name, selection), cursor, batches)
            else:
                # Convert a relative --since to a timestamp once. Otherwise the start of the range would advance between
                # batches, and jobs near it would be skipped.
                start = await history.resolve_time(scope, since) or since
                send = filtered_jobs.resend_filtered if filtered else resending.resend_dead
                await _resend_all(lambda at: send(scope, name, since=start, cursor=at, force=force), None, batches)
    click.echo(report())
    return 5 if _total(batches).skipped else 0


def _resent_text(total: Resent, *, dry_run: bool) -> str:
    text = f"{'at least ' * total.more}{pluralize(total.resent, 'job')} {'would' if dry_run else 'will'} be sent again"
    if total.later_jobs:
        text += f", including {pluralize(total.later_jobs, 'later job')} of the same entities"
    if total.skipped:
        text += f"; {pluralize(total.skipped, 'job')} skipped, because old data could arrive last (see --force)"
    if total.needs_choice:
        text += "; pass --with-later to accept later jobs, or --force to resend exactly the selection"
    return text + (f"; to resend the rest, repeat the command with --cursor {total.cursor}" if total.cursor else "")


async def _resend_each(
    scope: TenantScope, name: str, ids: tuple[int, ...], batches: list[Resent], *, with_later: bool, force: bool
) -> None:
    for job_id in ids:
        await require_job_of_endpoint(scope, name, job_id)
    plans = [] if force else await plan_jobs(scope.database, sorted(set(ids)), with_later=with_later, force=False)
    # An entity's first job takes its later jobs with it.
    counts, later_ids = {plan.first_id: plan.jobs for plan in plans}, {i for plan in plans for i in plan.ids[1:]}
    for job_id in await resending.sort_by_position(scope, set(ids) - later_ids):
        await resending.resend(scope, job_id, with_later=not force, force=force)
        batches.append(Resent(counts.get(job_id, 1), None))


async def _resend_all(
    step: Callable[[str | None], Awaitable[Resent]], cursor: str | None, batches: list[Resent]
) -> None:
    warned = set[str]()
    while not batches or cursor is not None:
        batches.append(batch := await step(cursor))
        _warn([warning for warning in batch.warnings if warning.code not in warned])
        warned.update(warning.code for warning in batch.warnings)
        cursor = batch.cursor


def _total(batches: Sequence[Resent]) -> Resent:
    warnings = {warning.code: warning for batch in reversed(batches) for warning in batch.warnings}
    resent, skipped = sum(batch.resent for batch in batches), sum(batch.skipped for batch in batches)
    return replace(batches[-1], resent=resent, skipped=skipped, warnings=list(warnings.values()))


def _warn(warnings: Sequence[ResendWarning]) -> None:
    for warning in warnings:
        print_notice(f"warning: {warning.text}")


@click.command(name="stop-resend")
@name_argument
@click.option("--force", is_flag=True, help="Also stop the entities that have begun, even if old data arrives last.")
@add_options(dry_run_option, yes_option, change_options)
@async_command
async def stop_resend(
    context: click.Context, *, name: str, force: bool, dry_run: bool, yes: bool, by: str, why: str | None, as_json: bool
) -> int:
    """Stop resending an endpoint's delivered jobs.

    Entities that have begun still get their remaining jobs, so that their newest job arrives last. Other waiting jobs
    that were delivered before return to done, which unblocks new jobs. Resent dead letters keep waiting.

    Running jobs cannot be stopped. In that case the command exits with code 5, and you should run it again.

    \b
    Example: relay endpoint stop-resend ep.3f9c0a51d2e47b8816aa --why "the receiver rejects duplicates"
    """
    require_confirmation(dry_run=dry_run, yes=yes)
    async with open_for_endpoint(context, name, None if dry_run else by, why, needs_keys=False) as scope:
        if not (dry_run or yes) and (found := await stop_all(scope, name, force=force, dry_run=True)).stopped:
            click.confirm(f"Stop resending {pluralize(found.stopped, 'job')}?", abort=True, err=True)
        result = await stop_all(scope, name, force=force, dry_run=dry_run)
    click.echo(output.as_json(result) if as_json else _stopped_text(result, dry_run=dry_run))
    return 5 if result.running and not dry_run else 0


def _stopped_text(result: StoppedResend, *, dry_run: bool) -> str:
    if not (result.stopped or result.finishing or result.running):
        return "no delivered jobs are waiting to be resent"
    text = f"{pluralize(result.stopped, 'job')} {'would' if dry_run else 'will'} not be sent again"
    if result.finishing:
        text += f"; {pluralize(result.finishing, 'job')} of entities that have begun must finish (see --force)"
    if result.running:
        text += f"; {pluralize(result.running, 'running job')} cannot be stopped, so repeat the command in a moment"
    return text


COMMANDS = (resend, stop_resend)
