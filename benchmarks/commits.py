"""The producers' rate beside replicas with default settings, as a share of their rate with `replica.notify: false`.

`commit_delay` makes each commit as slow as a synchronous standby would, and the data is in memory if there is room, so
that no disk adds to that. The producers are pgbench, and each commits one job after the other. A turn begins with an
empty table and new, idle replicas, so it includes the time that they need to lower the idle flag. The exit code is 1 if
a share is below 0.8.
"""

import argparse
import asyncio
import json
import re
import statistics
import sys
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from itertools import product

from benchmarks.counter import receiver
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support import configuration
from tests.support.databases import connected, copy_of, run
from tests.support.endpoints import installation as endpoints
from tests.support.installation import SECRET
from tests.support.pooler import pgbouncer
from tests.support.ports import free_port
from tests.support.postgres import Postgres
from tests.support.program import Program, ended, environment_with
from tests.support.surroundings import new_sandbox
from tests.support.table import until

LEAST_SHARE = 0.8
_SCRIPTS = {
    "topic": "INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}');",
    "capture": "INSERT INTO orders DEFAULT VALUES;",
    "tenant": "INSERT INTO outbox.job (tenant, topic, payload) VALUES ('tenant-' || :client_id, 'order.paid', '{}');",
}
_ORDERS = "CREATE TABLE orders (id bigserial PRIMARY KEY); SELECT outbox.capture('orders')"
_ENDPOINTS = "SELECT outbox.add_endpoint('tenant-' || n, %s, '{*}', secret => %s) FROM generate_series(0, 63) AS n"
_READY = "SELECT count(*) = %s AND (pg_sequence_last_value('outbox.idle') > 0 OR NOT %s) FROM outbox.replica"


@dataclass(frozen=True)
class Case:
    """`producers` write in each of the `databases`, and pause for `pause_ms` after each commit."""

    commit_ms: int
    producers: int
    name: str = "by topic"
    script: str = "topic"
    databases: int = 1
    pause_ms: int = 0
    replicas: int = 1
    is_down: bool = False
    is_pooled: bool = False


CASES = (
    *(Case(commit_ms, producers) for commit_ms, producers in product((2, 5, 20), (2, 16, 64))),
    Case(5, 16, "a captured table", script="capture"),
    Case(5, 16, "endpoints", script="tenant"),
    Case(5, 16, "three replicas", replicas=3),
    Case(5, 16, "the receiver is down", is_down=True),
    Case(5, 16, "LISTEN through PgBouncer", is_pooled=True),
    # Each database keeps the lock busy for a ninth of the time, which alone would lower no flag.
    Case(20, 1, "16 databases", databases=16, pause_ms=160, replicas=2),
)


def _settings(case: Case, dsns: Mapping[str, str], url: str, *, notify: bool) -> dict[str, object]:
    shop = {"url": f"http://127.0.0.1:{free_port()}/" if case.is_down else url, "secrets": [{"env": "SECRET"}]}
    settings: dict[str, object] = {
        **configuration.serving(dsns, prepared_statements=not case.is_pooled),
        "replica": {"notify": notify},
    }
    if case.script == "tenant":
        needed = {key: endpoints.SECTION[key] for key in ("keys", "topics", "egress", "insecure_http")}
        return settings | {"endpoints": needed}
    return settings | {"destinations": {"shop": {**shop, "topics": ["*"]}}}


class Bench:
    """Runs turns of `seconds` on one server, with the receiver at `url`."""

    def __init__(self, sandbox: Sandbox, postgres: Postgres, url: str, *, seconds: int) -> None:
        self._sandbox, self._postgres, self._url, self._seconds = sandbox, postgres, url, seconds
        environment = environment_with(SECRET=SECRET, ENDPOINT_KEY=endpoints.KEY)
        self._relay = Program(sandbox, environment, sandbox.path / "relay.yaml")

    async def turn(self, case: Case, *, notify: bool) -> float:
        """Returns the commits a second of all producers together."""
        async with self._databases(case) as dsns, self._replicas(case, dsns, notify=notify):
            script = self._sandbox.path / "script.sql"
            script.write_text(f"{_SCRIPTS[case.script]}\n\\sleep {case.pause_ms} ms\n")
            return sum(await asyncio.gather(*(self._produce(case, dsn, str(script)) for dsn in dsns.values())))

    @asynccontextmanager
    async def _databases(self, case: Case) -> AsyncIterator[dict[str, str]]:
        names = [f"shop{number}" for number in range(case.databases)] if case.databases > 1 else [configuration.SINGLE]
        async with AsyncExitStack() as stack:
            yield {
                name: await stack.enter_async_context(copy_of(self._postgres, "empty", f"of_{name}")) for name in names
            }

    @asynccontextmanager
    async def _replicas(self, case: Case, dsns: Mapping[str, str], *, notify: bool) -> AsyncIterator[None]:
        first, *_ = dsns.values()
        async with AsyncExitStack() as stack:
            served = dict(dsns)
            if case.is_pooled:
                served[configuration.SINGLE] = stack.enter_context(pgbouncer(self._sandbox, first))
            configuration.write(self._sandbox.path / "relay.yaml", _settings(case, served, self._url, notify=notify))
            await self._relay.succeed("sync")
            if case.script == "tenant":
                await run(first, _ENDPOINTS, self._url, SECRET)
            for _ in range(case.replicas):
                replica = self._relay.start("run")
                stack.push_async_callback(ended, self._sandbox, replica)
                stack.callback(replica.terminate)
            for dsn in dsns.values():
                async with connected(dsn) as connection:
                    await until(connection, _READY, case.replicas, notify and not case.is_pooled)
            yield

    async def _produce(self, case: Case, dsn: str, script: str) -> float:
        options = ("--no-vacuum", "--protocol=prepared", f"--client={case.producers}", f"--time={self._seconds}")
        pgbench = await asyncio.create_subprocess_exec(
            self._postgres.binaries / "pgbench", *options, "--file", script, dsn, stdout=asyncio.subprocess.PIPE
        )
        report, _ = await pgbench.communicate()
        found = re.search(rb"^tps = ([\d.]+)", report, re.MULTILINE)
        assert pgbench.returncode == 0, report
        assert found is not None, report
        return float(found[1])


async def measure(case: Case, *, seconds: int, turns: int) -> dict[str, object]:
    """Alternates turns with NOTIFY and without. The share is the median of those of the pairs."""
    options = {"commit_delay": str(1000 * case.commit_ms), "commit_siblings": "0", "max_connections": "300"}
    with new_sandbox() as sandbox, Postgres(sandbox, options=options, tcp=True) as postgres, receiver(0) as url:
        empty = postgres.create_database("empty")
        await migrate(empty, endpoints=case.script == "tenant")
        await run(empty, _ORDERS)
        bench = Bench(sandbox, postgres, url, seconds=seconds)
        rates: dict[bool, list[float]] = {True: [], False: []}
        for turn in range(turns):
            for notify in (True, False) if turn % 2 else (False, True):
                rates[notify].append(await bench.turn(case, notify=notify))
    shares = [with_it / without for with_it, without in zip(rates[True], rates[False], strict=True)]
    return {
        "case": case.name,
        "commit_ms": case.commit_ms,
        "producers": case.producers * case.databases,
        "default_per_s": round(statistics.median(rates[True])),
        "without_notify_per_s": round(statistics.median(rates[False])),
        "share": round(statistics.median(shares), 2),
        "shares": [round(each, 2) for each in shares],
    }


async def main() -> int:
    """Prints a line for each case."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=10, help="of each turn")
    parser.add_argument("--turns", type=int, default=3, help="of each side")
    parser.add_argument("--quick", action="store_const", const=1, dest="turns", help="one turn of each side")
    parser.add_argument("--only", default="", help="the cases whose name has this text")
    parser.add_argument("--json", action="store_true", help="end with a line of JSON")
    arguments = parser.parse_args()
    cases = [case for case in CASES if arguments.only in case.name]
    if not cases:
        parser.error(f"no case has {arguments.only!r} in its name: {', '.join(sorted({case.name for case in CASES}))}")
    print(f"{'':26}{'commit ms':>10}{'producers':>10}{'default/s':>10}{'no NOTIFY/s':>12}{'share':>7}  of each pair")
    found = []
    for case in cases:
        found.append(await measure(case, seconds=arguments.seconds, turns=arguments.turns))
        print("{:26}{:10}{:10}{:10}{:12}{:7.2f}  {}".format(*found[-1].values()), flush=True)
    if arguments.json:
        print(json.dumps(found))
    return int(any(each["share"] < LEAST_SHARE for each in found))


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
