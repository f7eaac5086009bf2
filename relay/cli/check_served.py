"""`relay check-served`: warns about registered destinations that a deployment has left without a replica."""

import asyncio
import time
from collections.abc import Sequence

import click

from relay.cli.multidb.targets import group_by_value, run_per_database
from relay.cli.options import duration_callback
from relay.cli.runner import async_command, load_settings, open_database
from relay.config import Settings
from relay.database.connection.errors import DATABASE_ERRORS
from relay.errors import RelayError
from relay.operator.destinations.registry import Destinations
from relay.operator.destinations.unserved import wait_until_served
from relay.text.counts import join_names
from relay.text.escaping import printable

# How long the databases may take to respond after the wait. The limit lets the command end before a deployment tool's
# own timeout, which would fail the deployment.
_RESPONSE_TIMEOUT_S = 30.0
_MAX_LIST_ERRORS = 10


@click.command("check-served")
@click.option(
    "--wait",
    "wait_s",
    metavar="DURATION",
    default="60s",
    show_default=True,
    callback=duration_callback,
    help="How long to wait for replicas to start.",
)
@click.option("--run-with", metavar="COMMAND", default="relay", help="How to invoke the relay in suggested commands.")
@async_command
async def check_served(context: click.Context, *, wait_s: float, run_with: str) -> None:
    """Wait for replicas to serve the registered destinations, and warn about the unserved ones.

    Run this command after a deployment or rollback. It also warns about registered destinations that are missing from
    the configuration, even if a replica that has not stopped yet still serves them. It needs none of the destinations'
    secrets.

    The exit code is 0 even if there are warnings or a database cannot be checked, so that the command never fails a
    rollback. To fail on a problem, use `relay check`.

    \b
    Example: relay check-served --wait 2m --run-with "docker compose exec relay relay"
    """
    try:
        warnings = await _find_warnings(context, load_settings(context), wait_s, run_with)
    except (RelayError, *DATABASE_ERRORS) as error:
        warnings = [_unchecked_warning(str(error), [], run_with)]
    for line in [f"WARNING: {warning}" for warning in warnings] or ["every registered destination is served"]:
        click.echo(printable(line))


async def _find_warnings(context: click.Context, settings: Settings, wait_s: float, relay: str) -> list[str]:
    deadline, configured = time.monotonic() + wait_s, settings.destination_names()
    # Filled as each database finishes, so that a timeout does not lose the results so far.
    unserved: dict[str, list[str]] = {}

    async def work(db_settings: Settings) -> None:
        async with open_database(db_settings) as database:
            names = await wait_until_served(Destinations(database), configured, deadline=deadline)
        unserved[db_settings.database.name] = names

    try:
        async with asyncio.timeout(wait_s + _RESPONSE_TIMEOUT_S):
            fan_out = await run_per_database(context, settings, work, quiet=True)
    except TimeoutError:
        unchecked = [_unchecked_warning("a database did not respond in time", [], relay)]
    else:
        errors = group_by_value({name: [str(failure.error)] for name, failure in fan_out.failures.items()})
        unchecked = [
            *(_unchecked_warning(error, databases, relay) for error, databases in errors.items()),
            *fan_out.list_errors[:_MAX_LIST_ERRORS],
        ]
    return [
        *(
            (_unserved_warning if name in configured else _unconfigured_warning)(name, databases, relay)
            for name, databases in group_by_value(dict(sorted(unserved.items()))).items()
        ),
        *unchecked,
    ]


def _unserved_warning(name: str, databases: Sequence[str], relay: str) -> str:
    return (
        f"{name} is registered{_location(databases)}, but no running replica serves it yet, so its jobs are waiting. "
        f"Check that the new replicas have started, then run: {relay} status"
    )


def _unconfigured_warning(name: str, databases: Sequence[str], relay: str) -> str:
    return (
        f"{name} is registered{_location(databases)}, but not configured in this revision. Unless another deployment "
        "serves it, its jobs will not be delivered. Add it to `destinations`, or retire it after the rollout: "
        f"{relay} sync --retire {name}"
    )


def _unchecked_warning(error: str, databases: Sequence[str], relay: str) -> str:
    reason = " ".join(error.split())
    return f"the destinations could not be checked{_location(databases)} ({reason}). Run: {relay} check"


def _location(databases: Sequence[str]) -> str:
    """Returns ` in north, south`, or nothing for a single database, whose name is empty."""
    return f" in {join_names(databases)}" if any(databases) else ""
