"""One destination or endpoint in a database of its own, with default settings."""

import asyncio
import contextlib
import json
from pathlib import Path

from tests.support.configuration import write
from tests.support.databases import run
from tests.support.endpoints.installation import KEY
from tests.support.installation import Installation

_ENDPOINTS = {
    "keys": [{"env": "ENDPOINT_KEY"}],
    "topics": {"good": {}, "bad": {}},
    "egress": ["127.0.0.0/8"],
    "insecure_http": True,
}
_INSERT = """INSERT INTO outbox.job (topic, tenant, entity_key, payload)
             SELECT %s, %s, gen_random_uuid()::text, to_json(%s::text) FROM generate_series(1, %s)"""


class Site:
    """The `mode` is "destination", "endpoint", or "runs" for a destination that `relay run --until-idle` serves."""

    def __init__(self, installation, mode):
        self.installation = installation
        self.mode = mode

    async def configure(self, url):
        installation = self.installation
        installation.environment["ENDPOINT_KEY"] = KEY
        content = {"database": {"dsn": installation.dsn}}
        if self.mode == "endpoint":
            content["endpoints"] = _ENDPOINTS
        else:
            content["destinations"] = {"shop": {"url": url, "topics": ["*"], "secrets": [{"env": "SECRET"}]}}
        write(Path(installation.environment["RELAY_CONFIG"]), content)
        await self.command("migrate")
        await self.command("sync")
        if self.mode == "endpoint":
            await self.command("endpoint", "add", "acme", url)

    async def command(self, *arguments):
        done = await self.installation.command(*arguments)
        assert done.code == 0, done.error
        return done.output

    @contextlib.asynccontextmanager
    async def served(self, replicas):
        """Runs so many replicas, or one run after the other."""
        if self.mode != "runs":
            await asyncio.gather(*(self.installation.start(f"replica-{number}") for number in range(replicas)))
            yield
            return
        runs = asyncio.create_task(self._run_again_and_again())
        try:
            yield
        finally:
            runs.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await runs

    async def _run_again_and_again(self):
        while True:
            run = await self.installation.spawn("run", ("run", "--until-idle", "--json", "--time-limit", "30s"))
            assert await run.ended() == 0, json.dumps(run.events)

    async def insert(self, topic, jobs, text=None):
        """Inserts jobs of different entities. Their payload is `text`, or the topic."""
        tenant = "acme" if self.mode == "endpoint" else None
        await run(self.installation.dsn, _INSERT, topic, tenant, text or topic, jobs)

    async def row(self, query, *parameters):
        [found] = await run(self.installation.dsn, query, *parameters)
        return found


@contextlib.asynccontextmanager
async def site(sandbox, folder, dsn, mode, url):
    installation = Installation(sandbox, folder, dsn)
    try:
        found = Site(installation, mode)
        await found.configure(url)
        yield found
    finally:
        await installation.close()
