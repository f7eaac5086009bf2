"""A bulk command changes only what the operator confirmed, and a list says when --limit has cut it off."""

import asyncio
import os
import pty
from collections.abc import Awaitable, Callable
from pathlib import Path

import click
import pytest

from relay.cli import dead, job
from relay.cli.bulk import has_filter
from tests.integration.cli.jobs import DEAD, Insert
from tests.integration.cli.running import SECRETS, Relay, Result
from tests.support.command import start_relay
from tests.support.queries import Connection, column

BACKING_OFF = {"attempts": "1", "claims": "1", "run_at": "now() + interval '1 h'"}
SCHEDULE = "SELECT outbox.schedule('order.reminder', %s, now() + interval '1 day', '{}')"
# The parameters of bulk commands that do not narrow the selection by a job's properties.
NOT_FILTERS = {
    *("ids", "job_id", "everything", "unrouted", "limit", "rate_per_s", "force", "reset_attempts"),
    *("dry_run", "yes", "by", "why", "as_json"),
}
Confirm = Callable[..., Awaitable[Result]]


@pytest.fixture
def confirm_after(database: str, configured: Path) -> Confirm:
    """Runs a command on a terminal, and executes a change while its prompt is open."""

    async def run(change: Callable[[], Awaitable[object]], *arguments: str) -> Result:
        ours, theirs = pty.openpty()
        variables = {"PATH": os.environ["PATH"], "RELAY_DATABASE_DSN": database, "RELAY_CONFIG": str(configured)}
        try:
            started = await start_relay(arguments, SECRETS | variables, configured.parent, stdin=theirs)
            await asyncio.wait_for(started.stderr.readuntil(b"[y/N]"), 60)
            await change()
            os.write(ours, b"y\n")
            return Result(*await started.ended())
        finally:
            os.close(ours)
            os.close(theirs)

    return run


@pytest.mark.parametrize("verb", ["retry", "cancel"])
async def test_an_old_job_that_starts_to_match_during_the_prompt_is_skipped(
    confirm_after: Confirm, insert: Insert, connection: Connection, verb: str
) -> None:
    counted, other = await insert(**BACKING_OFF), await insert(**DEAD, holds_lane="false")
    requeue = (
        "UPDATE outbox.job SET status = 'pending', holds_lane = true, finished_at = NULL, attempts = 1,"
        " run_at = now() + interval '1 h' WHERE id = %s"
    )
    result = await confirm_after(lambda: connection.execute(requeue, [other]), "job", verb, "--destination", "billing")
    assert await column(connection, "SELECT job_id FROM outbox.operation") == [counted]
    assert (result.code, "1 job skipped" in result.err) == (5, True)


async def test_a_timer_that_is_scheduled_during_the_prompt_is_skipped(
    confirm_after: Confirm, connection: Connection
) -> None:
    await connection.execute(SCHEDULE, ["counted"])
    result = await confirm_after(lambda: connection.execute(SCHEDULE, ["new"]), "timer", "cancel", "--topic", "*")
    assert await column(connection, "SELECT name FROM outbox.timer") == ["new"]
    assert (result.code, "1 timer skipped" in result.err) == (5, True)


@pytest.mark.parametrize("command", [dead.redrive, dead.discard, job.retry, job.cancel], ids=lambda each: each.name)
def test_every_option_of_a_bulk_command_counts_as_a_filter(command: click.Command) -> None:
    names = {each.name for each in command.params if each.expose_value} - NOT_FILTERS
    assert {name for name in names if not has_filter({name: ""})} == set()


@pytest.mark.parametrize("command", ["dead list --json", "operations"])
async def test_a_list_says_when_the_limit_cuts_it_off(
    relay: Relay, insert: Insert, connection: Connection, command: str
) -> None:
    for _ in range(2):
        await insert(**DEAD, holds_lane="false")
        await connection.execute("INSERT INTO outbox.operation (actor, verb) VALUES ('Ada', 'pause')")
    assert "there may be more" in (await relay(*command.split(), "--limit", "1")).err
    assert (await relay(*command.split(), "--limit", "3")).err == ""
