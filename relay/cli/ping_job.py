"""`relay ping-job`: tests delivery from the outbox to a receiver through the running replicas."""

import click

from relay.cli.multidb.targets import select_database_or_first
from relay.cli.options import destination_argument, duration_callback
from relay.cli.printing import database_context, print_notice
from relay.cli.runner import async_command, open_database
from relay.operator.destinations.registry import Destinations
from relay.operator.trials.ping_job import send_ping_job
from relay.text.counts import pluralize
from relay.text.escaping import printable


@click.command("ping-job")
@destination_argument
@click.option(
    "--wait",
    "wait_s",
    metavar="DURATION",
    default="60s",
    show_default=True,
    callback=duration_callback,
    help="How long to wait for the delivery. If the database can sleep, database.visit_s is added.",
)
@async_command
async def ping_job(context: click.Context, *, destination: str, wait_s: float) -> int:
    """Insert a test job for DESTINATION and wait for a replica to deliver it.

    The job has the topic relay.ping and an empty JSON object as its payload. Unlike `relay ping`, this command tests
    the running replicas and needs none of the destination's secrets. Exits with code 1 if the job is not delivered in
    time. An unfinished job stays in the outbox.

    The database user needs outbox_producer, and outbox_relay or outbox_reader. With multiple databases, the command
    uses the first database unless you pass --database.

    \b
    Example: relay ping-job billing
    """
    settings = await select_database_or_first(context)
    section = settings.database
    with database_context(section.name):
        async with open_database(settings, wake=True) as database:
            await Destinations(database).reject_unknown(destination, settings.destination_names())
            job = await send_ping_job(database, destination, wait_s=wait_s + (section.visit_s if section.sleeps else 0))
        subject = f"job {job.id} of {section.name}" if section.name else f"job {job.id}"
        if job.status != "done":
            print_notice(
                f"{subject} for {destination} is {job.status} after {pluralize(job.attempts, 'attempt')}; "
                f"to see why, run `relay job show {job.id}`"
            )
            return 1
    click.echo(printable(f"{subject} was delivered to {destination}"))
    return 0
