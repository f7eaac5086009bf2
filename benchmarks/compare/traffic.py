"""Compares the relay with graphile-worker under steady traffic: single commits at random times, and no backlog.

pgbench inserts the jobs. The relay's jobs have entity keys unless `--unordered` is given, and graphile-worker's jobs
are unordered. Each system has its own server, and the systems run in alternating rounds. CPU times and statement counts
are per job, as medians of the rounds. Latency is measured from the start of the INSERT to the receiver, so it includes
the producer's commit. Latency percentiles cover all rounds. A short run has a single one-second round. Unless
`--against` is given, the relay also runs without its fast claim.

Each system runs with one process and with three. The column "vs INSERT" is the CPU time of the senders and their
backends, divided by the CPU time of the INSERT in the same round. It depends less on machine speed, so use it to
compare two versions of the relay. It cannot compare the relay with graphile-worker, which uses a different INSERT.
"""

import asyncio
import contextlib
import re
import statistics
import sys
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import product
from pathlib import Path
from typing import Annotated

from benchmarks.catalog import Figures
from benchmarks.compare.idle import Latency
from benchmarks.kit.jobs import fetch_row
from benchmarks.kit.release import ReleaseOption, compare_cpu, release_side
from benchmarks.kit.running import RunningSide, in_thread, running_side
from benchmarks.kit.side_runner import OPTIONS, instrumented_postgres, without_autovacuum
from benchmarks.kit.sides import PEERS, RELAY, SKIPPED_PEERS_NOTICE, Side
from tests.support.environment import new_sandbox
from tests.support.scenario import Length
from tests.support.waiting import eventually_sync

RATES_PER_S, COMMITS_MS, PROCESSES = (20, 100, 500), (0, 4), (1, 3)
RESPONSE_MS = 10
_ROUNDS, _SECONDS, _MIN_JOBS = 3, 4.0, 200
# The relay needs a second or two to notice a new rate, and to choose between NOTIFY and polling.
_WARM_UP_S = 2.0
_PRODUCERS = 8
_PAYLOAD = "to_json(rpad('inserted at ' || date_part('epoch', statement_timestamp()) || ' ', 498, 'x'))"
_ENTITY_KEY = "'entity-' || floor(1e6 * random())"
_INSERTED = re.compile(rb"inserted at ([\d.]+) ")
_SCRIPTS = {
    "ours.py": "INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('bench', :entity_key, :payload)",
    "peers/graphile.mjs": "SELECT graphile_worker.add_job('deliver', json_build_object('payload', :payload::text))",
}
# Checks that the expected number of processes has started. Replicas must also have seen each other's heartbeats.
_READY = {
    "ours.py": "SELECT count(joined_at) = %s AND min(seen_at) >= max(joined_at) FROM outbox.replica",
    "peers/graphile.mjs": "SELECT count(*) >= %s FROM pg_stat_activity WHERE query ILIKE 'LISTEN%%'",
}
_WITHOUT_FAST_CLAIM = replace(
    RELAY, name="relay without the fast claim", environment={"BENCH_PROGRAM": "benchmarks.replica.without_fast_claim"}
)
_HEADER = (
    "| commit (ms) | processes | jobs per second | system | achieved rate | CPU: senders (ms) | their backends (ms)"
    " | the INSERT (ms) | vs INSERT | statements | latency: p50 (ms) | p99 (ms) |"
)
_CPU_RATIO = (
    "{commit_ms} ms commits, {processes} processes, {rate_per_s} jobs per second:"
    " {release_cpu[ratio]:.2f} times the CPU time of {side}"
)


@dataclass(frozen=True)
class RoundCost:
    """The per-job costs in one round. `per_s` is the arrival rate, which drops if the producers or the sender lag."""

    per_s: float
    client_ms: float
    postgres_ms: float
    insert_ms: float
    statements: float
    latencies_ms: Sequence[float]


def _is_ready(side: RunningSide) -> bool:
    processes = [side.process, *side.others]
    assert all(each.poll() is None for each in processes), f"a process of {side.runner.side.name} ended early"
    return fetch_row(side.connection, _READY[side.runner.side.file], len(processes)) == (True,)


@contextlib.asynccontextmanager
async def start_side(side: Side, commit_ms: int, processes: int) -> AsyncIterator[RunningSide]:
    """Starts a system on a new server, whose data is in memory if possible so that commits have no disk latency."""
    options = OPTIONS | {"commit_delay": str(1000 * commit_ms), "commit_siblings": "0"}
    with new_sandbox() as sandbox:
        async with (
            in_thread(instrumented_postgres(sandbox, options=options)) as postgres,
            running_side(sandbox, postgres, side, response_ms=RESPONSE_MS, processes=processes) as each,
        ):
            await asyncio.to_thread(eventually_sync, lambda: _is_ready(each), within_s=600, every_s=0.1)
            with without_autovacuum(each.connection):
                yield each


@contextlib.asynccontextmanager
async def producing(side: RunningSide, rate_per_s: int, *, unordered: bool = False) -> AsyncIterator[None]:
    """Runs pgbench as the producer for the duration of the block, and then waits until all jobs are delivered."""
    options = ("--no-vacuum", "--protocol=prepared", f"--client={_PRODUCERS}", f"--rate={rate_per_s}", "--time=3600")
    dsn = side.runner.dsn.replace("//postgres@", "//producer@")
    pgbench = await asyncio.create_subprocess_exec(
        side.postgres.binaries / "pgbench", *options, "--file=-", dsn,
        stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.DEVNULL,
    )  # fmt: skip
    try:
        assert pgbench.stdin is not None
        script = _SCRIPTS[side.runner.side.file].replace(":entity_key", "NULL" if unordered else _ENTITY_KEY)
        pgbench.stdin.write(script.replace(":payload", _PAYLOAD).encode())
        pgbench.stdin.close()
        yield
        assert pgbench.returncode is None, "pgbench ended early"
    finally:
        with contextlib.suppress(ProcessLookupError):
            pgbench.terminate()
        await pgbench.wait()
    await asyncio.to_thread(side.runner.drained, side.connection, side.process)


async def run_round(side: RunningSide, rate_per_s: int, seconds: float, *, unordered: bool = False) -> RoundCost:
    """Measures for `seconds`, after a warm-up."""
    async with producing(side, rate_per_s, unordered=unordered):
        await asyncio.sleep(_WARM_UP_S)
        # Use a thread, so that these queries do not block the receiver in this event loop.
        start_meter = await asyncio.to_thread(side.start_meter)
        side.arrived()
        await asyncio.sleep(seconds)
        arrivals, cost = side.arrived(), await asyncio.to_thread(start_meter)
    assert arrivals, f"no job of {side.runner.side.name} arrived in {seconds:g} s"
    epoch_s, jobs = time.time() - time.monotonic(), len(arrivals)
    latencies_ms = [1000 * (epoch_s + at_s - float(_INSERTED.findall(body)[0])) for at_s, body in arrivals]
    return RoundCost(
        jobs / seconds, 1000 * cost.client_s / jobs, 1000 * cost.postgres_s / jobs, 1000 * cost.inserting_s / jobs,
        cost.used.statements / jobs, latencies_ms,
    )  # fmt: skip


def summarize(side: Side, measurements: Sequence[RoundCost]) -> dict[str, float]:
    """Returns the medians of the rounds, and the latency percentiles over all rounds."""
    results = [asdict(each) for each in measurements]
    latency = Latency(side.name, sorted(ms for each in results for ms in each.pop("latencies_ms")))
    medians = {name: statistics.median(each[name] for each in results) for name in results[0]}
    inserts = statistics.median((each.client_ms + each.postgres_ms) / each.insert_ms for each in measurements)
    return {**medians, "inserts": inserts, "p50_ms": latency.median, "p99_ms": latency.percentile(99)}


def format_row(commit_ms: int, processes: int, rate_per_s: int, side: Side, found: Mapping[str, float]) -> str:
    """Formats one row of the Markdown table whose header is `_HEADER`."""
    cells = (
        "{per_s:.0f} | {client_ms:.2f} | {postgres_ms:.2f} | {insert_ms:.2f} | {inserts:.1f} | {statements:.1f}"
        " | {p50_ms:.1f} | {p99_ms:.1f}"
    )
    return f"| {commit_ms} | {processes} | {rate_per_s} | {side.system} | {cells.format_map(found)} |"


async def compare_rates(
    sides: Sequence[Side], commit_ms: int, processes: int, rates_per_s: Sequence[int], *, quick: bool, unordered: bool
) -> list[dict[str, object]]:
    """Prints one row per rate and system, and returns the results."""
    report = list[dict[str, object]]()
    async with contextlib.AsyncExitStack() as stack:
        all_running = [await stack.enter_async_context(start_side(side, commit_ms, processes)) for side in sides]
        for rate_per_s in rates_per_s:
            number, seconds = (1, 1.0) if quick else (_ROUNDS, max(_SECONDS, _MIN_JOBS / rate_per_s))
            rounds = [
                [await run_round(each, rate_per_s, seconds, unordered=unordered) for each in all_running]
                for _ in range(number)
            ]
            for side, measurements in zip(sides, zip(*rounds, strict=True), strict=True):
                found = summarize(side, measurements)
                print(format_row(commit_ms, processes, rate_per_s, side, found), flush=True)
                case = {"commit_ms": commit_ms, "processes": processes, "rate_per_s": rate_per_s, "side": side.system}
                report.append({**case, **found})
                if side.is_relay and side is not RELAY:
                    report[-1]["release_cpu"] = asdict(compare_cpu([each[0] for each in rounds], measurements))
    return report


def measure(
    *,
    length: Length,
    only: Sequence[str] = tuple(map(str, RATES_PER_S)),
    commit_ms: Annotated[int | None, "measure only this commit latency (default: 0 and 4)"] = None,
    processes: Annotated[int | None, "measure only this number of processes per system (default: 1 and 3)"] = None,
    against: Annotated[Path | None, "compare with the relay in this directory instead of graphile-worker"] = None,
    unordered: Annotated[bool, "give the relay's jobs no entity key"] = False,
    release: ReleaseOption = None,
) -> Figures:
    """Prints a table in Markdown."""
    if against:
        other = replace(RELAY, name="other relay", root=against.resolve())
    elif SKIPPED_PEERS_NOTICE:
        sys.exit(f"cannot run the comparison: {SKIPPED_PEERS_NOTICE}")
    else:
        [other] = (each for each in PEERS if each.name == "graphile-worker")
    sides = [side for side in (RELAY, other, None if against else _WITHOUT_FAST_CLAIM, release_side(release)) if side]
    print(_HEADER, "|---" * (_HEADER.count("|") - 1) + "|", sep="\n")
    rates_per_s, report = list(map(int, only)), []
    commits_ms = COMMITS_MS if commit_ms is None else [commit_ms]
    for each_ms, number in product(commits_ms, [processes] if processes else PROCESSES):
        report += asyncio.run(
            compare_rates(sides, each_ms, number, rates_per_s, quick=length.is_short, unordered=unordered)
        )
    for each in report:
        if "release_cpu" in each:
            print(_CPU_RATIO.format_map(each))
    return {"rows": report}
