"""Measures producer throughput with default replicas, as a fraction of the throughput with `replica.notify: false`.

`commit_delay` makes each commit as slow as with a synchronous standby. The data is in memory if possible, so that disk
latency is not added. The producers are pgbench clients that commit one job at a time. Each round starts with an empty
table and new, idle replicas, so it includes the time they need to clear the idle flag. A short run has one round each.
"""

import asyncio
import re
import statistics
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from typing import Annotated

from benchmarks.catalog import Figures
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.installations import make_installation
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support import configuration
from tests.support.databases import connected, run, temporary_database
from tests.support.endpoints import installation as endpoints
from tests.support.environment import new_sandbox
from tests.support.installation import SECRET, Installation
from tests.support.pooler import pgbouncer
from tests.support.ports import free_port
from tests.support.postgres import Postgres
from tests.support.queries import until
from tests.support.scenario import Length

_SECONDS = 10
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
    """One scenario. `producers` clients write to each of `databases` databases, pausing `pause_ms` per commit."""

    commit_ms: int
    producers: int
    name: str = "by topic"
    script: str = "topic"
    databases: int = 1
    pause_ms: int = 0
    replicas: int = 1
    is_down: bool = False
    is_pooled: bool = False

    @property
    def part(self) -> str:
        """The name by which `--only` selects this case."""
        return self.name.lower().replace(" ", "-")


CASES = (
    *(Case(commit_ms, producers) for commit_ms, producers in product((2, 5, 20), (2, 16, 64))),
    Case(5, 16, "a captured table", script="capture"),
    Case(5, 16, "endpoints", script="tenant"),
    Case(5, 16, "three replicas", replicas=3),
    Case(5, 16, "the receiver is down", is_down=True),
    Case(5, 16, "LISTEN through PgBouncer", is_pooled=True),
    # Each database holds the NOTIFY lock for a ninth of the time, which alone is too little to clear an idle flag.
    Case(20, 1, "16 databases", databases=16, pause_ms=160, replicas=2),
)
_PARTS = tuple(dict.fromkeys(case.part for case in CASES))


def _configure(installation: Installation, case: Case, dsns: Mapping[str, str], url: str, *, notify: bool) -> None:
    groups = {
        **configuration.database_settings(dsns, prepared_statements=not case.is_pooled),
        "replica": {"notify": notify},
    }
    if case.script == "tenant":
        needed = {key: endpoints.SECTION[key] for key in ("keys", "topics", "egress", "insecure_http")}
        installation.configure({}, endpoints=needed, **groups)
    else:
        shop = {"url": f"http://127.0.0.1:{free_port()}/" if case.is_down else url, "topics": ["*"]}
        installation.configure({"shop": shop}, **groups)


@asynccontextmanager
async def _databases(postgres: Postgres, case: Case) -> AsyncIterator[dict[str, str]]:
    names = [f"shop{number}" for number in range(case.databases)] if case.databases > 1 else [configuration.SINGLE]
    async with AsyncExitStack() as stack:
        yield {
            name: await stack.enter_async_context(temporary_database(postgres, "empty", f"of_{name}")) for name in names
        }


@asynccontextmanager
async def _replicas(
    sandbox: Sandbox, case: Case, dsns: Mapping[str, str], url: str, *, notify: bool
) -> AsyncIterator[None]:
    first, *_ = dsns.values()
    async with AsyncExitStack() as stack:
        served = dict(dsns)
        if case.is_pooled:
            served[configuration.SINGLE] = stack.enter_context(pgbouncer(sandbox, first))
        installation = await stack.enter_async_context(make_installation(sandbox, first))
        installation.environment["ENDPOINT_KEY"] = endpoints.KEY
        _configure(installation, case, served, url, notify=notify)
        await installation.succeed("sync")
        if case.script == "tenant":
            await run(first, _ENDPOINTS, url, SECRET)
        for number in range(case.replicas):
            await installation.spawn(f"replica-{number}")
        for dsn in dsns.values():
            async with connected(dsn) as connection:
                await until(connection, _READY, case.replicas, notify and not case.is_pooled)
        yield


async def _produce(postgres: Postgres, case: Case, dsn: str, script: Path, seconds: int) -> float:
    """Runs pgbench on one database, and returns its commits per second."""
    options = ("--no-vacuum", "--protocol=prepared", f"--client={case.producers}", f"--time={seconds}")
    pgbench = await asyncio.create_subprocess_exec(
        postgres.binaries / "pgbench", *options, "--file", script, dsn, stdout=asyncio.subprocess.PIPE
    )
    report, _ = await pgbench.communicate()
    found = re.search(rb"^tps = ([\d.]+)", report, re.MULTILINE)
    assert pgbench.returncode == 0, report
    assert found is not None, report
    return float(found[1])


async def compare_notify(case: Case, *, turns: int, seconds: int = _SECONDS) -> Figures:
    """Alternates rounds with and without NOTIFY. The result's `share` is the median of the per-pair ratios."""
    options = {"commit_delay": str(1000 * case.commit_ms), "commit_siblings": "0", "max_connections": "300"}
    with new_sandbox() as sandbox, Postgres(sandbox, options=options, tcp=True) as postgres, receiver(0) as url:
        template = postgres.create_database("empty")
        await migrate(template, endpoints=case.script == "tenant")
        await run(template, _ORDERS)
        script = sandbox.path / "script.sql"
        script.write_text(f"{_SCRIPTS[case.script]}\n\\sleep {case.pause_ms} ms\n")
        rates: dict[bool, list[float]] = {True: [], False: []}
        for round_index in range(turns):
            for notify in (True, False) if round_index % 2 else (False, True):
                async with _databases(postgres, case) as dsns, _replicas(sandbox, case, dsns, url, notify=notify):
                    producing = (_produce(postgres, case, dsn, script, seconds) for dsn in dsns.values())
                    rates[notify].append(sum(await asyncio.gather(*producing)))
    shares = [
        with_notify / without_notify for with_notify, without_notify in zip(rates[True], rates[False], strict=True)
    ]
    return {
        "case": case.name,
        "commit_ms": case.commit_ms,
        "producers": case.producers * case.databases,
        "default_per_s": round(statistics.median(rates[True])),
        "without_notify_per_s": round(statistics.median(rates[False])),
        "share": round(statistics.median(shares), 2),
        "shares": [round(each, 2) for each in shares],
    }


async def measure(
    *,
    length: Length,
    only: Sequence[str] = _PARTS,
    seconds: Annotated[int, "duration of each round"] = _SECONDS,
    turns: Annotated[int | None, "rounds with and without NOTIFY (default: 3; short run: 1)"] = None,
) -> Figures:
    """Prints a line for each case."""
    print(f"{'':26}{'commit ms':>10}{'producers':>10}{'default/s':>10}{'no NOTIFY/s':>12}{'ratio':>7}  per round")
    found = []
    for case in (case for case in CASES if case.part in only):
        found.append(await compare_notify(case, turns=turns or length(1, 3), seconds=seconds))
        print("{:26}{:10}{:10}{:10}{:12}{:7.2f}  {}".format(*found[-1].values()), flush=True)
    return {"cases": found}
