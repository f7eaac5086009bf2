"""`make harmless`: producers with slow commits run beside each activity of the relay, and must not wait for it.

Each activity has a database of its own, and a replica with default settings. The exit code is 1 if an activity breaks a
bound of `bounds.py`, or if the faults of the activity `planted` are not both found.

- `commits`, `p99_ms`: the producers' transactions, and how long they took
- `waits`: for each stated bound, how often a producer waited a millisecond or more, and the longest wait in ms
- `notify_share`: the share of the samples in which the relay held the NOTIFY lock through a slow commit
- `connections`, `oldest_s`: the most connections of the relay, and the age of its `oldest` transaction
- `wal_mb`: the write-ahead log of the whole server; `temporary_mb`: the relay's temporary files
"""

import argparse
import asyncio
import json
import sys
import time
from collections import defaultdict
from pathlib import Path
from typing import Any

from psycopg import AsyncConnection

from benchmarks.counter import receiver
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.stress.harmless.activities import ACTIVITIES, PLANTED, Site
from tests.stress.harmless.bounds import Observed, bound_of, broken
from tests.stress.harmless.producers import PRODUCERS, Producers
from tests.stress.harmless.watch import LOGGING, Watch
from tests.support.configuration import write
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.installation import SECRET
from tests.support.percentile import p99
from tests.support.postgres import Postgres
from tests.support.program import Program, ended, environment_with

# commit_delay has no effect without fsync.
_SLOW_COMMITS = {"fsync": "on", "commit_delay": "5000", "commit_siblings": "0"}
# The log has the waits that last longer than deadlock_timeout.
_ROLE = "CREATE ROLE shop LOGIN; ALTER ROLE shop SET deadlock_timeout = '1ms'"
_SHOP = (Path(__file__).parent / "shop.sql").read_bytes()
_TEMPLATE = "migrated"
_PRODUCTS = 1_000
_QUICK_DIVISOR = 5


def _configure(program: Program, dsn: str, url: str, *names: str) -> None:
    assert program.file is not None
    destination = {"url": url, "topics": ["order.*", "product.*"], "secrets": [{"env": "SECRET"}]}
    endpoints = {key: SECTION[key] for key in ("keys", "topics", "egress", "insecure_http")}
    destinations = dict.fromkeys(names, destination)
    write(program.file, {"database": {"dsn": dsn}, "destinations": destinations, "endpoints": endpoints})


async def _observe(sandbox: Sandbox, postgres: Postgres, url: str, name: str, rows: int) -> dict[str, Any]:
    """Runs one activity; returns its figures."""
    dsn = postgres.create_database(name, template=_TEMPLATE)
    program = Program(sandbox, environment_with(SECRET=SECRET, ENDPOINT_KEY=KEY), sandbox.path / f"{name}.yaml")
    products = rows if name == "snapshot" else _PRODUCTS
    async with (
        await AsyncConnection.connect(dsn, autocommit=True, application_name="test") as connection,
        await AsyncConnection.connect(dsn, autocommit=True, application_name="test") as sampling,
    ):
        site = Site(dsn, connection, program, rows)
        _configure(program, dsn, url, "billing")
        await program.succeed("sync")
        if name == "backfill":
            _configure(program, dsn, url, "billing", "archive")
        settings = "SELECT set_config('shop.url', %s, false), set_config('shop.products', %s, false)"
        await connection.execute(settings, (url, str(products)))
        await connection.execute(_SHOP)
        await ACTIVITIES[name].prepare(site)
        await connection.execute("VACUUM ANALYZE outbox.job")

        watch, producers = Watch(sampling, postgres.home), Producers(dsn, products)
        async with asyncio.TaskGroup() as group:
            group.create_task(watch.run())
            producing = group.create_task(producers.run())
            replica = program.start("run")
            await site.until("SELECT EXISTS (SELECT FROM outbox.replica)")
            began_s = time.monotonic()
            await ACTIVITIES[name].run(site)
            took_s = time.monotonic() - began_s
            producers.stop()
            await producing
            watch.stop()
        replica.terminate()
        assert await ended(sandbox, replica) == 0, program.log.read_text()[-2000:]
    assert producers.took_ms.keys() == PRODUCERS.keys()
    took_ms = [ms for each in producers.took_ms.values() for ms in each]
    commits = {"commits": len(took_ms), "p99_ms": round(p99(took_ms))}
    # This producer may wait for no row of the relay, so its time is that of a commit.
    sentences = broken(watch.observed, commit_ms=max(producers.took_ms["ordered"]))
    return {"rows": rows, "seconds": round(took_s, 1), **commits, **_figures(watch.observed), "broken": sentences}


def _figures(observed: Observed) -> dict[str, Any]:
    waits_ms: defaultdict[str, list[float]] = defaultdict(list)
    for wait, each in observed.logged_ms.items():
        waits_ms[bound_of(wait) or "forbidden"] += each
    return {
        "samples": observed.samples,
        "waits": {bound: [len(each), round(max(each))] for bound, each in sorted(waits_ms.items())},
        "notify_share": round((observed.notify_in_change + observed.notify_in_trigger) / observed.samples, 3),
        "connections": observed.connections,
        "oldest_s": round(observed.oldest_s, 2),
        "oldest": observed.oldest_doing,
        "wal_mb": round(observed.wal_bytes / 1e6, 1),
        "temporary_mb": round(observed.temporary_bytes / 1e6, 1),
    }


def _passed(name: str, sentences: list[str]) -> bool:
    if name == PLANTED:
        return all(any(words in each for each in sentences) for words in ("of relay planted", "commit of a change"))
    return not sentences


async def _run(sandbox: Sandbox, postgres: Postgres, url: str, names: list[str], *, quick: bool) -> dict[str, Any]:
    await migrate(postgres.create_database(_TEMPLATE), endpoints=True)
    async with await AsyncConnection.connect(postgres.dsn(), autocommit=True) as connection:
        await connection.execute(_ROLE)
        found = {}
        for name in names:
            rows = ACTIVITIES[name].rows // (_QUICK_DIVISOR if quick else 1)
            found[name] = figures = await _observe(sandbox, postgres, url, name, rows)
            print(
                f"{name:10}", *(f"{key}={value}" for key, value in figures.items() if key not in {"broken", "oldest"})
            )
            for sentence in figures["broken"]:
                print(f"{'':10}", "found, as it must be:" if name == PLANTED else "BROKEN:", sentence)
            sys.stdout.flush()
            # Its vacuum would run beside the next activity.
            await connection.execute(f'DROP DATABASE "{name}" WITH (FORCE)'.encode())
    return found


def main() -> int:
    """Prints the figures; returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="a fifth of the rows")
    parser.add_argument("--json", action="store_true", help="the figures as one JSON object on the last line")
    parser.add_argument("--only", nargs="+", choices=ACTIVITIES, default=list(ACTIVITIES))
    arguments = parser.parse_args()
    with (
        Sandbox() as sandbox,
        Postgres(sandbox, tcp=True, options=_SLOW_COMMITS | LOGGING) as postgres,
        receiver(0) as url,
    ):
        found = asyncio.run(_run(sandbox, postgres, url, arguments.only, quick=arguments.quick))
    if arguments.json:
        print(json.dumps(found))
    return 0 if all(_passed(name, figures["broken"]) for name, figures in found.items()) else 1


if __name__ == "__main__":
    sys.exit(main())
