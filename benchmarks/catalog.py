"""The list of benchmarks by name. A benchmark's module is imported only when it runs."""

from dataclasses import dataclass
from typing import Any

#: The results that a benchmark returns.
Figures = dict[str, Any]


@dataclass(frozen=True)
class Benchmark:
    """A benchmark's one-line description, and its module name relative to `benchmarks`."""

    line: str
    module: str


BENCHMARKS = {
    "bench": Benchmark("all benchmarks that have published results", "published"),
    "ordinary": Benchmark(
        "comparison with graphile-worker, with a remote database and slow commits", "compare.ordinary"
    ),
    "traffic": Benchmark(
        "steady traffic of 20, 100 and 500 jobs per second, compared with graphile-worker", "compare.traffic"
    ),
    "trickle": Benchmark("cost per job when traffic is too light for batching", "compare.trickle"),
    "https": Benchmark("HTTPS overhead, and the delays caused by many concurrent handshakes", "https.run"),
    "life": Benchmark("PostgreSQL's cost of inserting, delivering and deleting a job", "compare.life"),
    "replicas": Benchmark("throughput with 1, 2, 4 and 8 replicas", "replica.replicas"),
    "rest": Benchmark("cost of one minute without jobs", "compare.rest"),
    "libraries": Benchmark("time saved by using library internals", "replica.libraries"),
    "memory": Benchmark("a replica's memory usage with a backlog and with large payloads", "replica.memory_usage"),
    "payloads": Benchmark("WAL and disk space per job, by payload size and compression", "storage.payloads"),
    "wal": Benchmark("total WAL per job, including checkpoints and vacuum", "storage.wal"),
    "insert": Benchmark("insert overhead on the producer's backend", "produce.insert"),
    "commits": Benchmark("producer throughput with slow commits, with and without NOTIFY", "produce.commits"),
    "kept": Benchmark("impact of retained delivered jobs on claims", "storage.kept"),
    "recurring": Benchmark("pages read per job of a recurring entity while vacuum is held back", "storage.recurring"),
    "tracing": Benchmark("tracing overhead, in a backlog and at 100 jobs per second", "replica.tracing"),
    "capture": Benchmark("overhead of change data capture on the application's statements", "produce.capture"),
    "query": Benchmark("a query capture's write cost, comparison rate and latency", "query.run"),
    "httpx": Benchmark("cost per job with and without the httpx setting", "replica.http_clients"),
    "tenants": Benchmark("cost of 100,000 endpoints of 20,000 tenants, with 10% of them broken", "tenants.run"),
    "databases": Benchmark("cost of serving 32 databases from one replica; requires the git history", "multidb.run"),
    "sleep": Benchmark("two replicas with 1,000 sleeping databases; requires 10 GB of disk", "sleep.run"),
    # These have no published results. Tests or the benchmarks above run their code, except for `profile`.
    "race": Benchmark("throughput of the relay and another job queue, in alternating runs", "compare.race"),
    "idle": Benchmark("latency from commit to receiver on an idle system", "compare.idle"),
    "lanes": Benchmark("bursts, locked lanes, busy entities and the cost of ordering", "order.lanes"),
    "latest": Benchmark("a backlog of updates, with and without latest_only", "order.latest"),
    "retain": Benchmark(
        "impact of retention on concurrent claims, and bloat over 20 table turnovers", "storage.retain"
    ),
    "snapshot": Benchmark("a snapshot of a large captured table, killed and resumed", "produce.snapshot"),
    "backlog": Benchmark("pages read per claim with 10 million due jobs", "storage.claim_pages"),
    "hanging": Benchmark("how a hanging destination affects 19 others", "replica.hanging"),
    "pages": Benchmark("database pages read by each dashboard page", "storage.pages"),
    "portal-pages": Benchmark("database pages read by each portal page", "storage.portal_pages"),
    "profile": Benchmark("CPU profile of a replica", "replica.profile"),
}
#: Names that released docs describe as benchmarks but that are tests, with the pytest arguments that run them.
TESTS = {
    "recovery": "tests/stress/recovery --length full",
    "incident": "tests/stress/incident --length full",
    "sample": "tests/stress/cost_regression/test_sample_pages.py --length full",
}


def listing() -> str:
    """Returns the list of benchmarks, one per line."""
    heading = "make measure NAME=... runs one of these; ARGS=--help shows its sizes and other options"
    return "\n".join([heading, *(f"  {name:13} {each.line}" for name, each in BENCHMARKS.items())])
