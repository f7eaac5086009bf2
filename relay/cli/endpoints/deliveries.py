"""The commands that test an endpoint, and that list, retry and resend its jobs."""

from datetime import datetime, timedelta

import click

from relay.cli import output
from relay.cli.endpoints import text
from relay.cli.endpoints.session import change_options, name_argument, of_endpoint
from relay.cli.options import LIMIT, all_of, ids_argument, json_option, since_option, topic_option
from relay.cli.runner import async_command, report_on_error
from relay.endpoints.scope import Scope
from relay.errors import NotFoundError
from relay.operator.endpoints import history, resending, retrying
from relay.text.counts import counted


@click.command(name="test")
@name_argument
@click.option("--topic", metavar="TOPIC", help="A topic of the catalogue.  [default: the endpoint's first]")
@change_options
@async_command
async def send_test(
    context: click.Context, *, name: str, topic: str | None, by: str, why: str | None, as_json: bool
) -> int:
    """Send an endpoint the catalogue's example of a topic, once, from this machine. Exits with 1 unless it is accepted.

    It counts toward endpoints.tests_per_hour.

    \b
    Example: relay endpoint test ep.3f9c0a51d2e47b8816aa --topic order.paid
    """
    from relay.operator.endpoints import trial  # noqa: PLC0415 - see relay.cli.serve.run

    async with of_endpoint(context, name, by, why) as scope:
        tried = await trial.send_test(scope, name, topic)
    click.echo(output.as_json(tried) if as_json else text.trial_text(tried))
    return 0 if tried.delivered else 1


@click.command()
@name_argument
@click.option("--status", type=click.Choice(history.STATUSES), help="Only in this status.")
@click.option("--entity", "entity_key", metavar="KEY", help="Only with this entity key.")
@click.option("--key", "idempotency_key", metavar="KEY", help="Only with this idempotency key.")
@all_of(topic_option, since_option("Inserted"))
@click.option("--limit", default=50, show_default=True, type=LIMIT, help="List at most this many.")
@json_option
@async_command
async def jobs(
    context: click.Context,
    /,
    *,
    name: str,
    since: datetime | timedelta | None,
    limit: int,
    as_json: bool,
    **filters: str,
) -> None:
    """List the jobs of an endpoint, newest first. `relay job show` explains one.

    \b
    Example: relay endpoint jobs ep.3f9c0a51d2e47b8816aa --status dead --since 2h
    """
    wanted = history.JobFilter(name, since=since, until=None, **filters)
    found, cursor = list[history.EndpointJob](), None
    async with of_endpoint(context, name, needs_keys=False) as scope:
        while True:
            page = await history.list_jobs(scope, wanted, most=min(history.MOST, limit - len(found)), cursor=cursor)
            found, cursor = found + page.jobs, page.cursor
            if cursor is None or len(found) == limit:
                break
    for line in map(output.as_json, found) if as_json else [text.jobs_text(found)]:
        click.echo(line)


@click.command()
@name_argument
@click.argument("job_id", metavar="[ID]", required=False, type=click.IntRange(min=1))
@change_options
@async_command
async def retry(
    context: click.Context, *, name: str, job_id: int | None, by: str, why: str | None, as_json: bool
) -> None:
    """Retry the jobs of an endpoint now that wait after a failure, or one of them. It also ends a Retry-After.

    It counts toward endpoints.tests_per_hour, as if the tenant had asked. Order is kept.

    \b
    Example: relay endpoint retry ep.3f9c0a51d2e47b8816aa
    """
    async with of_endpoint(context, name, by, why) as scope:
        if job_id is None:
            retried = await retrying.retry_endpoint(scope, name)
            click.echo(output.as_json(retried) if as_json else _retried_text(retried))
        else:
            await _check_endpoint(scope, name, job_id)
            job = await retrying.retry_job(scope, job_id)
            click.echo(output.as_json(job) if as_json else f"job {job.id} is sent in its turn, without a backoff")


def _retried_text(retried: retrying.Retried) -> str:
    parts = (
        (retried.retried, f"{counted(retried.retried, 'job')} made due"),
        (retried.more, "a replica continues with any others"),
        (retried.probe, "the endpoint gets its next probe now"),
    )
    return "; ".join(part for applies, part in parts if applies) or "no job waits after a failure"


@click.command()
@name_argument
@ids_argument
@since_option("Every dead job that died")
@change_options
@async_command
async def resend(
    context: click.Context,
    *,
    name: str,
    ids: tuple[int, ...],
    since: datetime | timedelta | None,
    by: str,
    why: str | None,
    as_json: bool,
) -> None:
    """Send jobs of an endpoint again: these dead or delivered ones, or the dead ones since a time, in order.

    They count toward endpoints.resends_per_hour, as if the tenant had asked. `relay dead redrive` has no such limit.

    \b
    Example: relay endpoint resend ep.3f9c0a51d2e47b8816aa --since 2h
    """
    if bool(ids) == (since is not None):
        raise click.UsageError("pass either IDs or --since")
    counts = list[int]()

    def report() -> str:
        total = resending.Resent(sum(counts), None)
        return output.as_json(total) if as_json else f"{counted(total.resent, 'job')} will be sent again"

    async with of_endpoint(context, name, by, why) as scope:
        with report_on_error(lambda: report() if counts else None):
            await (_resend_each(scope, name, ids, counts) if since is None else _resend_all(scope, name, since, counts))
    click.echo(report())


async def _resend_each(scope: Scope, name: str, ids: tuple[int, ...], counts: list[int]) -> None:
    for job_id in sorted(set(ids)):
        await _check_endpoint(scope, name, job_id)
        await resending.resend(scope, job_id)
        counts.append(1)


async def _resend_all(scope: Scope, name: str, since: datetime | timedelta, counts: list[int]) -> None:
    cursor = None
    while not counts or cursor is not None:
        step = await resending.resend_dead(scope, name, since=since, cursor=cursor)
        counts.append(step.resent)
        cursor = step.cursor


async def _check_endpoint(scope: Scope, name: str, job_id: int) -> None:
    if (await history.find_job(scope, job_id)).endpoint != name:
        raise NotFoundError(f"job {job_id} is not a job of {name}")


COMMANDS = (send_test, jobs, retry, resend)
