"""Measures the WAL that a job writes over its whole lifetime, including checkpoints, hint bits, vacuum and DELETE.

A job is kept for a day, while checkpoints occur every few minutes. Each later step is therefore the first change to the
job's page after a checkpoint, and causes a full-page write. The benchmark runs a checkpoint before each such step.

Each job has its own entity and 500 bytes of JSON with random ids, and is inserted in its own transaction. It is either
delivered immediately, or waits in a backlog through a checkpoint and a vacuum.
"""

import json
import random
import signal
import uuid
from collections.abc import Callable, Sequence
from typing import Annotated

from benchmarks.catalog import Figures
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.jobs import fetch_row
from benchmarks.kit.side_runner import OPTIONS, MajorOption, SideRunner, instrumented_postgres
from benchmarks.kit.sides import ONE_JOB_PER_LANE
from relay.local.sandbox import Sandbox

# `wal_log_hints` imitates data checksums, which PostgreSQL 18 and managed services enable, and which also log hint
# bits.
_USUAL = {**OPTIONS, "wal_log_hints": "on", "autovacuum": "off", "fsync": "off"}
SERVERS = {
    "usual": _USUAL,
    "logical": {**_USUAL, "wal_level": "logical"},
    "compressed": {**_USUAL, "wal_compression": "on"},
}
_STEPS = ("INSERT and delivery", "vacuum", "DELETE", "second vacuum")
WAL_POSITION = "SELECT pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::bigint"


def _payload(rng: random.Random) -> str:
    """Returns about 500 bytes of realistic order JSON. Repeated bytes would overstate `wal_compression`'s effect."""

    def id_() -> str:
        return str(uuid.UUID(int=rng.getrandbits(128)))

    lines = [{"product_id": id_(), "quantity": rng.randrange(1, 10), "cents": rng.randrange(10**5)} for _ in range(4)]
    return json.dumps({"order_id": id_(), "customer_id": id_(), "status": "paid", "currency": "EUR", "lines": lines})


def _measure_steps(runner: SideRunner, url: str, jobs: int, *, waits: bool) -> list[float]:
    """Returns the WAL bytes per job for each of `_STEPS`."""
    rng = random.Random(0)
    with runner.connect() as connection, runner.running(url) as replica, runner.producer() as put:

        def vacuum() -> None:
            connection.execute("VACUUM outbox.job")

        def after_checkpoint(step: Callable[[], None]) -> float:
            connection.execute("CHECKPOINT")
            [before] = fetch_row(connection, WAL_POSITION)
            step()
            return float(fetch_row(connection, WAL_POSITION)[0] - before) / jobs

        def insert_and_deliver() -> None:
            if waits:
                replica.send_signal(signal.SIGSTOP)
            for number in range(jobs):
                put([(_payload(rng), runner.key(number))])
            if waits:
                after_checkpoint(vacuum)
                connection.execute("CHECKPOINT")
                replica.send_signal(signal.SIGCONT)
            runner.drained(connection, replica)

        runner.retain()  # delete the warm-up jobs
        vacuum()
        found = [after_checkpoint(step) for step in (insert_and_deliver, vacuum, runner.retain, vacuum)]
        assert fetch_row(connection, "SELECT count(*) FROM outbox.job") == (0,), "retention has left jobs"
    return found


def measure(
    *,
    only: Sequence[str] = tuple(SERVERS),
    postgres: MajorOption = "embedded",
    jobs: Annotated[int, "jobs per measurement"] = 3_000,
) -> Figures:
    """Prints two rows per server configuration: for immediate delivery and for delivery from a backlog."""
    print(f"{'WAL bytes per job':28}{''.join(f'{step:>21}' for step in (*_STEPS, 'total'))}")
    results: Figures = {}
    for name in only:
        with (
            Sandbox() as sandbox,
            instrumented_postgres(sandbox, major=postgres, options=SERVERS[name]) as server,
            receiver(0) as url,
        ):
            for timing, waits in (("at once", False), ("from a backlog", True)):
                steps = _measure_steps(SideRunner(sandbox, server, ONE_JOB_PER_LANE), url, jobs, waits=waits)
                results[f"{name}, {timing}"] = round(sum(steps))
                print(
                    f"{f'{name}, {timing}':28}{''.join(f'{each:21.0f}' for each in (*steps, sum(steps)))}", flush=True
                )
    return results
