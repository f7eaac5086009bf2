"""Runs the commands from the operations guides against an installation with default settings."""

import shlex
from dataclasses import dataclass

from aiohttp import web

from tests.support.installation import Installation, Replica
from tests.support.markdown import snippet
from tests.support.queries import Connection, until, value
from tests.support.receiver import Arrival, Receiver, Responder

#: The job id that the examples in the documentation use.
FIRST_JOB_ID = 4711
#: After this many attempts, the next retry is more than 5 minutes away, so only a command triggers it during a test.
STUCK_ATTEMPTS = 4
_ASKING = ("timer cancel", "job retry", "job cancel", "job erase", "dead redrive", "dead discard", "replay --")
_AWAIT_RETRY = "SELECT array_agg(id) FROM outbox.job WHERE attempts > 0 AND attempts < %s AND id = ANY(%s)"
_HAVE_FAILED = """
SELECT bool_and(status = 'dead' OR status = 'pending' AND attempts >= %s AND run_at > now())
  FROM outbox.job WHERE id = ANY(%s)
"""


def reject_negative(number: int) -> Responder:
    """Returns a handler that responds to an amount of -1 with the status `number`, and accepts all other jobs."""

    async def respond(arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=number if b"-1" in arrival.body else 204)

    return respond


@dataclass
class OperatorSession:
    """An operator's terminal session. The destination `billing` subscribes to `order.paid`."""

    installation: Installation
    connection: Connection
    receiver: Receiver

    def configure(self, billing: dict[str, object] | None = None, **groups: object) -> None:
        usual = {"url": self.receiver.url(), "topics": ["order.paid"]}
        self.installation.configure({"billing": usual | (billing or {})}, **groups)

    async def start(self, billing: dict[str, object] | None = None, **groups: object) -> Replica:
        self.configure(billing, **groups)
        await self.type("relay sync")
        return await self.installation.start()

    async def insert(self, entity_key: str | None = None, amount: int = 1, topic: str = "order.paid") -> int:
        statement = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES (%s, %s, %s::json) RETURNING id"
        return int(await value(self.connection, statement, topic, entity_key, f'{{"amount": {amount}}}'))

    async def fail(self, *jobs: int, attempts: int = STUCK_ATTEMPTS) -> None:
        """Waits until each job has failed `attempts` times, and runs `relay job retry` to skip the backoff."""
        for attempt in range(1, attempts + 1):
            # The first retries are only seconds apart, so a job may already have made this attempt.
            if behind := await value(self.connection, _AWAIT_RETRY, attempt, list(jobs)):
                await self.installation.command("job", "retry", *map(str, behind), "--yes")
            await until(self.connection, _HAVE_FAILED, attempt, list(jobs))

    async def reach(self, *statuses: str) -> None:
        """Waits until the jobs, sorted by id, have these statuses."""
        query = "SELECT array_agg(status::text ORDER BY id) = %s::text[] FROM outbox.job"
        await until(self.connection, query, list(statuses))

    async def type(self, line: str, codes: tuple[int, ...] = (0,)) -> str:
        """Runs a `relay` command line, with `--yes` if it would ask for confirmation, and returns its output."""
        program, *arguments = shlex.split(line, comments=True)
        assert program == "relay"
        asks = " ".join(arguments).startswith(_ASKING) and not {"--yes", "--dry-run"} & set(arguments)
        done = await self.installation.command(*arguments, *(["--yes"] if asks else []))
        assert done.code in codes, (line, done.output, done.error)
        return done.output + done.error

    async def follow(self, page: str, name: str) -> list[str]:
        """Runs the commands of a named code block in a documentation page, and returns the output of each."""
        return [await self.type(line) for line in snippet(page, name).splitlines()]


async def create_session(installation: Installation, connection: Connection, receiver: Receiver) -> OperatorSession:
    """Creates a session with the relay's default settings, in which the first job gets the id `FIRST_JOB_ID`."""
    await connection.execute("SELECT setval('outbox.job_id_seq', %s, false)", [FIRST_JOB_ID])
    installation.base_settings = {}
    return OperatorSession(installation, connection, receiver)
