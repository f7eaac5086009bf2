"""The commands that test an endpoint, and that list and retry its jobs."""

from datetime import datetime, timedelta

import click

from relay.cli import output
from relay.cli.endpoints import text
from relay.cli.endpoints.common import change_options, name_argument, open_for_endpoint, require_job_of_endpoint
from relay.cli.lists import limit_notices
from relay.cli.options import LIMIT, SEND_AGAIN_EPILOG, add_options, json_option, since_option, topic_option
from relay.cli.printing import print_notice
from relay.cli.runner import async_command
from relay.operator.endpoints import history, retrying
from relay.text.counts import pluralize
lazy from relay.operator.endpoints import trial


@click.command(name="test")
@name_argument
@click.option("--topic", metavar="TOPIC", help="Topic from the catalog to send.  [default: the endpoint's first topic]")
@change_options
@async_command
async def send_test(
    context: click.Context, *, name: str, topic: str | None, by: str, why: str | None, as_json: bool
) -> int:
    """Send a test event to an endpoint.

    The event contains the example payload from the topic catalog. It is sent once, from this machine, and counts toward
    the endpoints.tests_per_hour limit. Exits with code 1 if the delivery fails.

    \b
    Example: relay endpoint test ep.3f9c0a51d2e47b8816aa --topic order.paid
    """
    async with open_for_endpoint(context, name, by, why) as scope:
        result = await trial.send_test(scope, name, topic)
    click.echo(output.as_json(result) if as_json else text.delivery_test_text(result))
    return 0 if result.delivered else 1


@click.command()
@name_argument
@click.option("--status", type=click.Choice(history.STATUSES), help="Filter by status.")
@click.option("--entity", "entity_key", metavar="KEY", help="Filter by entity key.")
@click.option("--key", "idempotency_key", metavar="KEY", help="Filter by idempotency key.")
@add_options(topic_option, since_option("inserted"))
@click.option("--limit", default=50, show_default=True, type=LIMIT, help="Maximum number of results.")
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
    """List an endpoint's jobs, newest first.

    To inspect a job, run `relay job show`.

    \b
    Example: relay endpoint jobs ep.3f9c0a51d2e47b8816aa --status dead --since 2h
    """
    job_filter = history.JobFilter(name, since=since, until=None, **filters)
    listed, cursor = list[history.EndpointJob](), None
    async with open_for_endpoint(context, name, needs_keys=False) as scope:
        while True:
            page = await history.list_jobs(
                scope, job_filter, limit=min(history.MAX_PAGE_SIZE, limit - len(listed)), cursor=cursor
            )
            listed, cursor = listed + page.jobs, page.cursor
            if cursor is None or len(listed) == limit:
                break
    for line in map(output.as_json, listed) if as_json else [text.jobs_text(listed)]:
        click.echo(line)
    for notice in limit_notices(limit, has_more=cursor is not None):
        print_notice(notice)


@click.command(epilog=SEND_AGAIN_EPILOG)
@name_argument
@click.argument("job_id", metavar="[ID]", required=False, type=click.IntRange(min=1))
@change_options
@async_command
async def retry(
    context: click.Context, *, name: str, job_id: int | None, by: str, why: str | None, as_json: bool
) -> None:
    """Immediately retry an endpoint's jobs that are waiting after a failure.

    Pass an ID to retry a single job. The retry skips any Retry-After delay and preserves ordering. It counts toward the
    tenant's endpoints.tests_per_hour limit.

    \b
    Example: relay endpoint retry ep.3f9c0a51d2e47b8816aa
    """
    async with open_for_endpoint(context, name, by, why) as scope:
        if job_id is None:
            retried = await retrying.retry_endpoint(scope, name)
            click.echo(output.as_json(retried) if as_json else _retried_text(retried))
        else:
            await require_job_of_endpoint(scope, name, job_id)
            job = await retrying.retry_job(scope, job_id)
            click.echo(
                output.as_json(job) if as_json else f"job {job.id} will be sent in order, without a backoff delay"
            )


def _retried_text(retried: retrying.Retried) -> str:
    parts = (
        (retried.retried, f"{pluralize(retried.retried, 'job')} now due"),
        (retried.more, "a replica will retry any remaining jobs"),
        (retried.probe, "the endpoint will be probed immediately"),
    )
    return "; ".join(part for applies, part in parts if applies) or "no jobs are waiting for a retry"


COMMANDS = (send_test, jobs, retry)
