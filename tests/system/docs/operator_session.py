"""An installation with default settings, in which a test types the commands of the operator's pages."""

import shlex
from dataclasses import dataclass

from aiohttp import web

from tests.support.installation import Installation, Replica
from tests.support.markdown import snippet
from tests.support.queries import Connection, until, value
from tests.support.receiver import Arrival, Receiver, Responder

#: The id that the pages name.
FIRST_JOB_ID = 4711
#: After this many attempts, the next one is more than five minutes away, so only a command can bring it about.
STUCK_ATTEMPTS = 4
_ASKING = ("timer cancel", "job retry", "job cancel", "job erase", "dead redrive", "dead discard", "replay --")
_AWAIT_RETRY = "SELECT array_agg(id) FROM outbox.job WHERE attempts > 0 AND attempts < %s AND id = ANY(%s)"
_HAVE_FAILED = """
SELECT bool_and(status = 'dead' OR status = 'pending' AND attempts >= %s AND run_at > now())
  FROM outbox.job WHERE id = ANY(%s)
"""


def reject_negative(number: int) -> Responder:
    """A receiver that answers a negative amount with this status, and accepts all other jobs."""

    async def answer(arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=number if b"-1" in arrival.body else 204)

    return answer


@dataclass
class OperatorSession:
    """The destination `billing` gets `order.paid`."""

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
        """Lets the replica try the jobs this often. `relay job retry` skips the hours between the attempts."""
        for attempt in range(1, attempts + 1):
            # The first retries come within seconds, so a job may be ahead already.
            if behind := await value(self.connection, _AWAIT_RETRY, attempt, list(jobs)):
                await self.installation.command("job", "retry", *map(str, behind), "--yes")
            await until(self.connection, _HAVE_FAILED, attempt, list(jobs))

    async def reach(self, *statuses: str) -> None:
        """Waits until the jobs have these statuses, in the order of their ids."""
        query = "SELECT array_agg(status::text ORDER BY id) = %s::text[] FROM outbox.job"
        await until(self.connection, query, list(statuses))

    async def type(self, line: str, codes: tuple[int, ...] = (0,)) -> str:
        """Types a command, confirms it if it would ask, and returns what it prints."""
        program, *arguments = shlex.split(line, comments=True)
        assert program == "relay"
        asks = " ".join(arguments).startswith(_ASKING) and not {"--yes", "--dry-run"} & set(arguments)
        done = await self.installation.command(*arguments, *(["--yes"] if asks else []))
        assert done.code in codes, (line, done.output, done.error)
        return done.output + done.error

    async def follow(self, page: str, name: str) -> list[str]:
        """Types the commands of a marked block, and returns what each prints."""
        return [await self.type(line) for line in snippet(page, name).splitlines()]


async def create_session(installation: Installation, connection: Connection, receiver: Receiver) -> OperatorSession:
    """It has the relay's default settings, and its first job gets the id `FIRST_JOB_ID`."""
    await connection.execute("SELECT setval('outbox.job_id_seq', %s, false)", [FIRST_JOB_ID])
    installation.base_settings = {}
    return OperatorSession(installation, connection, receiver)
