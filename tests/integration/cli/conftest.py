"""Runs `relay` as an operator does: in its own process, with a configuration file and a real database."""

import json
import os
import pty
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg import sql

from relay.database.connection.pool import Database
from relay.engine.fleet.store import Fleet
from relay.model.destination import Destination
from relay.model.served import ServedDestinations
from tests.support.command import run_relay as run_command
from tests.support.table import Connection, rows

# `run_relay` fails if `relay` prints one of these.
SECRETS = {"SIGNING": "whsec_" + "c2VjcmV0" * 4, "BEARER": "Bearer hunter2-bearer"}

CONFIGURATION = """
destinations:
  billing:
    url: http://127.0.0.1:9/hook?token=hunter2-url
    topics: [order.paid]
    secrets: [{env: SIGNING}]
    headers: {Authorization: {env: BEARER}}
    retry: {max_attempts: 12}
  search:
    url: http://127.0.0.1:9/events
    topics: ["*"]
    signed: false
    on_dead: skip
    key_suffix: search
"""


@dataclass(frozen=True)
class Result:
    """The exit code and the output of a process."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        """The only line on standard output, parsed as JSON."""
        [line] = self.out.splitlines()
        return json.loads(line)

    @property
    def lines(self) -> list[Any]:
        """Every line on standard output, parsed as JSON."""
        return [json.loads(line) for line in self.out.splitlines()]


Relay = Callable[..., Coroutine[Any, Any, Result]]
Insert = Callable[..., Awaitable[int]]


@pytest.fixture
def configured(tmp_path: Path) -> Path:
    """A configuration file with the destinations billing and search."""
    file = tmp_path / "relay.yaml"
    file.write_text(CONFIGURATION)
    return file


def configure(file: Path, old: str = "", new: str = "", more: str = "") -> None:
    """Writes the default configuration with `old` replaced by `new`, and `more` appended."""
    file.write_text((CONFIGURATION.replace(old, new) if old else CONFIGURATION) + more)


@pytest.fixture
def run_relay(tmp_path: Path) -> Relay:
    """Runs `relay` with these arguments and environment variables, in an empty folder."""

    async def run(*arguments: str, **variables: str) -> Result:
        kept = {name: os.environ[name] for name in ("PATH", "HOME") if name in os.environ}
        result = Result(*await run_command(arguments, {**kept, **variables}, tmp_path))
        output = result.out + result.err
        assert "Traceback" not in output, output
        assert "hunter2" not in output, output
        assert not any(secret in output for secret in SECRETS.values()), output
        return result

    return run


@pytest.fixture
def relay(run_relay: Relay, configured: Path, database: str) -> Relay:
    """Runs `relay` with the configuration and the database of this test."""

    async def run(*arguments: str, **variables: str) -> Result:
        defaults = {"RELAY_DATABASE_DSN": database, "RELAY_CONFIG": str(configured), **SECRETS}
        return await run_relay(*arguments, **{**defaults, **variables})

    return run


async def run_and_answer(answer: str, *arguments: str, database: str, configured: Path) -> tuple[int | None, str, str]:
    """Runs `relay` on a terminal and answers its question; returns the exit code, stdout and stderr."""
    ours, theirs = pty.openpty()
    variables = {"PATH": os.environ["PATH"], "RELAY_DATABASE_DSN": database, "RELAY_CONFIG": str(configured)}
    os.write(ours, f"{answer}\n".encode())
    result = await run_command(arguments, SECRETS | variables, configured.parent, stdin=theirs)
    os.close(ours)
    os.close(theirs)
    return result


@pytest.fixture
def insert(connection: Connection) -> Insert:
    """Inserts a job and returns its id. `columns` are then set to SQL expressions, such as `run_at="now()"`."""

    async def insert_job(
        destination: str | None = "billing", entity_key: str | None = None, *, topic: str = "order.paid",
        key: str | None = None, payload: str = "{}", **columns: str,
    ) -> int:  # fmt: skip
        cursor = await connection.execute(
            "INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, payload) "
            "VALUES (%s, %s, %s, %s, %s::json) RETURNING id",
            (destination, topic, entity_key, key, payload),
        )
        row = await cursor.fetchone()
        assert row is not None
        if columns:
            changes = sql.SQL(", ").join(
                sql.SQL("{} = {}").format(sql.Identifier(name), sql.SQL(text)) for name, text in columns.items()
            )
            await connection.execute(sql.SQL("UPDATE outbox.job SET {} WHERE id = {}").format(changes, row[0]))
        return int(row[0])

    return insert_job


RUNNING = {"status": "'running'", "claims": "1", "attempts": "1", "locked_by": "'r1-0badcafe 1f'",
           "locked_until": "now() + interval '45 s'"}  # fmt: skip
DEAD = {"status": "'dead'", "claims": "12", "attempts": "12", "finished_at": "'2026-01-02 03:04:05+00'"}
DONE = {"status": "'done'", "claims": "2", "attempts": "2", "finished_at": "'2026-01-02 03:04:05+00'",
        "holds_lane": "false"}  # fmt: skip


TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"


async def fail(connection: Connection, job_id: int, detail: str, *, claim: int = 1, response: bytes = b"") -> None:
    """Records a failed attempt of a job."""
    await connection.execute(
        "INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, status, duration_s,"
        " response, trace_id) VALUES (%s, %s, %s, 'r1-0badcafe', 'status', %s, 503, 0.25, %s, %s)",
        (job_id, claim, claim, detail, response, TRACE),
    )


async def status_of(connection: Connection, *ids: int) -> list[str]:
    """Returns the statuses of these jobs, ordered by id."""
    found = await rows(connection, "SELECT status FROM outbox.job WHERE id = ANY (%s) ORDER BY id", list(ids))
    return [row[0] for row in found]


def expected_report(operation: str, **numbers: object) -> dict[str, object]:
    """Returns the JSON report of a redrive, discard or cancellation, with 0 for every number that is not given."""
    counts = ("matched", "changed", "marked", "refused", "overtaken", "left", "past_expiry", "timers")
    zeros = dict.fromkeys(counts, 0)
    return {"verb": operation, "dry_run": False, **zeros, "destinations": {}, "reasons": [], **numbers}


@pytest.fixture
async def replica(database: str, _beats: None) -> AsyncIterator[str]:
    """The name of a live replica of billing and search, which started 90 min ago."""
    async with Database(database, name="relay r1-0badcafe") as connections:
        destinations = [Destination(name, "") for name in ("billing", "search")]
        await Fleet(connections, ServedDestinations(destinations), name="r1-0badcafe").heartbeat({}, idle=False)
        async with await psycopg.AsyncConnection.connect(database, autocommit=True) as connection:
            await connection.execute("UPDATE outbox.replica SET started_at = started_at - interval '90 min'")
        yield "r1-0badcafe"


def words(lines: Sequence[str], first: str) -> list[str]:
    """Returns the words of the only line that begins with `first`."""
    [line] = [line for line in lines if line.startswith(first)]
    return line.split()


def cells(text: str, first: str, head: str = "DESTINATION") -> dict[str, str]:
    """Returns by column the row that begins with the cell `first`, in the table whose first column is `head`."""
    [table] = [each for each in text.split("\n\n") if each.startswith(f"{head}  ")]
    names, *others = (re.split("  +", line) for line in table.splitlines())
    [row] = [each for each in others if each[0] == first]
    return dict(zip(names, row, strict=False))
