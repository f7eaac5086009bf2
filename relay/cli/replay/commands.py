"""`relay replay`: commands that start, list, inspect and stop replays of delivered jobs."""

from typing import Any

import click

from relay.cli import output
from relay.cli.bulk import resolve_and_print_range
from relay.cli.groups import SuggestingGroup
from relay.cli.lists import ListResult, print_list
from relay.cli.multidb.targets import select_database
from relay.cli.options import (
    LIMIT,
    SEND_AGAIN_EPILOG,
    add_options,
    by_option,
    dry_run_option,
    filter_options,
    json_option,
    why_option,
    yes_option,
)
from relay.cli.printing import print_notice
from relay.cli.progress import ProgressDisplay
from relay.cli.replay.output import plan_text, replay_text, replays_text
from relay.cli.runner import async_command, load_settings, open_database, require_confirmation
from relay.config import Settings
from relay.engine.resend import choice
from relay.model.delivery import MAX_ID
from relay.operator.jobs.selection import Selection
from relay.operator.replay.replays import DEFAULT_RATE_PER_S, LIST_LIMIT, Replay, Replays
from relay.text.counts import pluralize

_replay_id_argument = click.argument("replay_id", metavar="ID", type=click.IntRange(1, MAX_ID))


@click.group(cls=SuggestingGroup, invoke_without_command=True, epilog=SEND_AGAIN_EPILOG)
@add_options(*filter_options("delivered"))
@click.option("--limit", type=LIMIT, help="Maximum number of jobs to replay, starting with the oldest delivery.")
@click.option(
    "--rate",
    "rate_per_s",
    type=click.FloatRange(0.01, 100_000),
    default=DEFAULT_RATE_PER_S,
    show_default=True,
    help="Approximate number of jobs to send per second.",
)
@click.option("--with-later", is_flag=True, help="Also send later jobs that are outside --topic, --until or --limit.")
@click.option("--force", is_flag=True, help="Send exactly the selected jobs, even if old data then arrives last.")
@add_options(dry_run_option, yes_option, by_option, why_option, json_option)
@click.pass_context
def replay(context: click.Context, /, **options: Any) -> None:
    """Resend a destination's delivered jobs, preserving per-entity ordering.

    Replayed jobs keep their idempotency keys and payloads, and carry the Relay-Redrive: true header. Each is followed
    by its entity's later delivered jobs, and the entity's new jobs wait until those are delivered.

    The command returns once the replay has started, and the replicas send the jobs in the background.

    \b
    Example: relay replay --destination search --since 6h --why "restored from a backup" --dry-run
    Example: relay replay list
    """
    if context.invoked_subcommand is None:
        context.invoke(_start, **options)
    elif given := [
        max(option.opts, key=len)
        for option in context.command.params
        if option.name in options
        and context.get_parameter_source(option.name) is not click.core.ParameterSource.DEFAULT
    ]:
        name = context.invoked_subcommand
        accepted = {flag for option in replay.commands[name].params for flag in option.opts}
        if unknown := [flag for flag in given if flag not in accepted]:
            raise click.UsageError(f"{', '.join(unknown)}: not an option of `relay replay {name}`")
        raise click.UsageError(f"put {', '.join(given)} after `relay replay {name}`")


@async_command
async def _start(
    context: click.Context,
    /,
    *,
    rate_per_s: float,
    with_later: bool,
    force: bool,
    dry_run: bool,
    yes: bool,
    by: str,
    why: str | None,
    as_json: bool,
    **filters: Any,
) -> int:
    if filters["destination"] is None:
        raise click.UsageError("pass --destination to select the destination whose jobs to replay")
    choice.reject_both(with_later=with_later, force=force)
    require_confirmation(dry_run=dry_run, yes=yes)
    settings = await select_database(context)
    async with open_database(settings, wake=not dry_run) as database:
        selection, time_range = await resolve_and_print_range(database, Selection(**filters), "delivered")
        replays = Replays(database, actor=by, configured=settings.destinations, max_ages_s=settings.max_ages_s())
        with ProgressDisplay() as progress:
            plan = await replays.plan(selection, progress, force=force)
        for notice in plan.remarks:
            print_notice(notice)
        if dry_run:
            if plan.needs_choice and not with_later:
                print_notice(choice.choice_message(plan.later_jobs))
            click.echo(output.as_json(plan) if as_json else plan_text(plan, rate_per_s, force=force))
            return 5 if plan.skipped else 0
        plan.check(with_later=with_later)
        if not yes:
            click.echo(plan_text(plan, rate_per_s, force=force), err=True)
            click.confirm(f"Send {pluralize(plan.jobs, 'job')} again?", abort=True, err=True)
        started = await replays.start(
            plan, selection, rate_per_s=rate_per_s, why=why, with_later=with_later, force=force
        )
    click.echo(output.as_json(started, time_range) if as_json else replay_text(started))
    return 5 if plan.skipped else 0


@replay.command(name="list")
@json_option
@async_command
async def list_(context: click.Context, *, as_json: bool) -> int:
    """List the 100 most recent replays and their progress.

    \b
    Example: relay replay list
    """

    async def read(settings: Settings) -> ListResult[Replay]:
        async with open_database(settings) as database:
            found = await Replays(database).list()
        return ListResult(
            found, notices=[f"only the {LIST_LIMIT} most recent replays are listed"] if len(found) == LIST_LIMIT else []
        )

    return await print_list(context, load_settings(context), read, replays_text, as_json=as_json)


@replay.command()
@_replay_id_argument
@json_option
@async_command
async def show(context: click.Context, *, replay_id: int, as_json: bool) -> None:
    """Show a replay and its progress.

    \b
    Example: relay replay show 3
    """
    async with open_database(await select_database(context)) as database:
        found = await Replays(database).show(replay_id)
    click.echo(output.as_json(found) if as_json else replay_text(found))


@replay.command()
@_replay_id_argument
@click.option("--force", is_flag=True, help="Also stop the entities that have begun, which may keep old data.")
@add_options(dry_run_option, by_option, why_option, json_option)
@async_command
async def stop(
    context: click.Context, *, replay_id: int, force: bool, dry_run: bool, by: str, why: str | None, as_json: bool
) -> None:
    """Stop a replay.

    Entities that have begun finish, so that their newest jobs arrive last. The other jobs return to the `done` status,
    with their original timestamps.

    \b
    Example: relay replay stop 3
    """
    async with open_database(await select_database(context), wake=not dry_run) as database:
        stopped = await Replays(database, actor=by).stop(replay_id, why=why, force=force, dry_run=dry_run)
    text = stopped.stop_preview if dry_run else replay_text(stopped)
    click.echo(output.as_json(stopped) if as_json else text)
