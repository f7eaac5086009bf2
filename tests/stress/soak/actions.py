"""The actions of the soak test's phases. Simulated operators follow the runbook with the real CLI commands."""

import asyncio
import subprocess
import time

from tests.stress.soak.phases import BAD_TOPIC, BILLING, SEARCH, Phase
from tests.stress.soak.production import Production
from tests.stress.soak.replicas import REPLICAS
from tests.stress.soak.timeline import Timeline
from tests.support.databases import run
from tests.support.waiting import eventually

# Four receiver workers handle at most 200 jobs per second, so the import takes at least about a third of its phase.
_PRODUCTS_PER_S = 60
# After a repair, delivery resumes within `_RESUMES_S`, and the delayed jobs follow within `_FOLLOWS_S`.
_RESUMES_S, _FOLLOWS_S = 90.0, 60.0
_PATIENCE_S = 300
_IMPORT = """
INSERT INTO outbox.job (topic, entity_key, payload, traceparent)
SELECT 'product.imported', 'product-' || n, json_build_object('number', n, 'name', repeat('p', 300)),
       '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00'
  FROM generate_series(1, %s) AS n
"""
_WITH_ONE_ATTEMPT = """
INSERT INTO outbox.job (topic, entity_key, payload, max_attempts)
SELECT %s, 'reminder-' || n, json_build_object('number', n), 1 FROM generate_series(1, 3) AS n
"""
_DEAD = "SELECT count(*) FROM outbox.job WHERE status = 'dead'"
_UNFINISHED = """
SELECT count(*) FROM outbox.job
 WHERE status NOT IN ('done', 'discarded') AND destination LIKE %s AND created_at < to_timestamp(%s)
"""


class PhaseActions:
    """Every public method except `catch_up` is the `act` of a phase, and raises an exception if the action fails."""

    def __init__(self, production: Production, timeline: Timeline) -> None:
        self.redriven = 0
        self._production, self._say = production, timeline.say

    async def roll_out(self, _: Phase) -> None:
        """Rolls out the next version as described in docs/deploy/rollouts.md."""
        production, replicas = self._production, self._production.replicas
        replicas.use_version(production.next_version)
        self._say((await replicas.migrate(production.dsn)).strip())
        await replicas.command("sync")
        await replicas.command("check")
        for _number in range(REPLICAS):
            old = replicas.serving[0].name
            await replicas.start()
            await replicas.stop_oldest()
            await production.announce_replicas()
            replicas.restarts += 1
            self._say(f"{replicas.serving[-1].name} has replaced {old}")

    async def import_products(self, phase: Phase) -> None:
        """Bulk inserts product jobs through the pooler, and waits until the destination `search` has received them."""
        products = round(_PRODUCTS_PER_S * phase.seconds)
        await run(self._production.application.dsn, _IMPORT, products)
        self._say(f"{products} jobs are committed")
        await self.catch_up(SEARCH)

    async def release_bug(self, _: Phase) -> None:
        """Makes billing fail one topic. Adds jobs with `max_attempts` 1, because default retries outlast the test."""
        self._production.receivers.fail_topic(BAD_TOPIC)
        await run(self._production.application.dsn, _WITH_ONE_ATTEMPT, BAD_TOPIC)

    async def roll_back(self, _: Phase) -> None:
        """Fixes billing and redrives the dead letters. Jobs that are waiting for a retry must recover automatically."""
        self._production.receivers.fail_topic("")
        [[self.redriven]] = await run(self._production.dsn, _DEAD)
        await self._operate("dead", "redrive", "--destination", BILLING, "--yes")
        await self.catch_up(BILLING, within_s=_RESUMES_S + _FOLLOWS_S)

    async def stop_billing(self, _: Phase) -> None:
        """Starts an outage of the billing receiver."""
        await self._production.receivers.stop_billing()

    async def start_billing(self, _: Phase) -> None:
        """Ends the billing outage, and waits for the backlog to drain without operator action."""
        await self._production.receivers.start_billing()
        await self.catch_up(BILLING, within_s=_RESUMES_S + _FOLLOWS_S)

    async def dump(self, phase: Phase) -> None:
        """Runs pg_dump and delays reading its output, so that it holds its snapshot for most of the phase."""
        program = self._production.servers.primary.binaries / "pg_dump"
        process = await asyncio.create_subprocess_exec(program, self._production.dsn, stdout=subprocess.PIPE)
        try:
            await asyncio.sleep(0.8 * phase.seconds)
            assert process.returncode is None, f"pg_dump ended early, with {process.returncode}"
        finally:
            dumped, _ = await process.communicate()
        assert process.returncode == 0, f"pg_dump ended with {process.returncode}"
        self._say(f"pg_dump has written {len(dumped) // 1024} KiB")

    async def switch_over(self, _: Phase) -> None:
        """Switches over to the standby and repoints PgBouncer. The replicas must find the new primary automatically."""
        await asyncio.to_thread(self._production.servers.switch_over)
        await asyncio.to_thread(self._production.pooler.lead_to, self._production.servers)
        self._say("the new primary has a synchronous standby, and PgBouncer leads to it")
        await self.catch_up()

    async def catch_up(self, destination: str = "%", *, within_s: float = _PATIENCE_S) -> None:
        """Waits until all existing jobs are finished. `destination` is a LIKE pattern that selects the jobs."""
        began_s = time.time()

        async def are_finished() -> bool:
            return await run(self._production.dsn, _UNFINISHED, destination, began_s) == [(0,)]

        await eventually(are_finished, f"the jobs of {destination} to be finished", within_s=within_s, every_s=1)
        self._say(f"the jobs that waited are finished after {time.time() - began_s:.0f} s")

    async def _operate(self, *arguments: str) -> None:
        output = await self._production.replicas.command(*arguments)
        self._say(f"relay {' '.join(arguments)}: {' '.join(output.split())}")
