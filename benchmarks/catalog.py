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
    "ordinary": Benchmark(
        "comparison with graphile-worker, with a remote database and slow commits", "compare.ordinary"
    ),
    "traffic": Benchmark(
        "steady traffic of 20, 100 and 500 jobs per second, compared with graphile-worker", "compare.traffic"
    ),
    "senders": Benchmark("comparison with pgrelay, and with ulak if RELAY_TEST_ULAK is set", "senders.run"),
    "insert": Benchmark("insert overhead on the producer's backend", "produce.insert"),
    "commits": Benchmark("producer throughput with slow commits, with and without NOTIFY", "produce.commits"),
    "lanes": Benchmark("bursts, locked lanes, busy entities and the cost of ordering", "order.lanes"),
    "databases": Benchmark("cost of serving 32 databases from one replica; requires the git history", "multidb.run"),
    "sleep": Benchmark("two replicas with 1,000 sleeping databases; requires 10 GB of disk", "sleep.run"),
    "latest": Benchmark("a backlog of updates, with and without latest_only", "order.latest"),
    "retain": Benchmark(
        "impact of retention on concurrent claims, and bloat over 20 table turnovers", "storage.retain"
    ),
    "snapshot": Benchmark("a snapshot of a large captured table, killed and resumed", "produce.snapshot"),
    "timers": Benchmark("timer accuracy, and 100,000 timers that fire together", "order.timers"),
    "urgent": Benchmark("delay of new events behind an import for the same entities", "order.urgent"),
    "kept": Benchmark("impact of retained delivered jobs on claims", "storage.kept"),
    "backlog": Benchmark("pages read per claim with 10 million due jobs", "storage.claim_pages"),
    "recurring": Benchmark("pages read per job of a recurring entity while vacuum is held back", "storage.recurring"),
    "hanging": Benchmark("how a hanging destination affects 19 others", "replica.hanging"),
    "rate": Benchmark("accuracy of a rate limit", "replica.rate"),
    "pages": Benchmark("database pages read by each dashboard page", "storage.pages"),
    "portal-pages": Benchmark("database pages read by each portal page", "storage.portal_pages"),
    "tracing": Benchmark("tracing overhead, in a backlog and at 100 jobs per second", "replica.tracing"),
    "httpx": Benchmark("cost per job with and without the httpx setting", "replica.http_clients"),
    "libraries": Benchmark("time saved by using library internals", "replica.libraries"),
    "https": Benchmark("HTTPS overhead, and the delays caused by many concurrent handshakes", "https.run"),
    "tenants": Benchmark("cost of 100,000 endpoints of 20,000 tenants, with 10% of them broken", "tenants.run"),
    "capture": Benchmark("overhead of change data capture on the application's statements", "produce.capture"),
    "identity": Benchmark("cost of signing a request with a cloud identity", "replica.identity"),
    "profile": Benchmark("CPU profile of a replica", "replica.profile"),
    "bench": Benchmark("full comparison with plain loops, a textbook queue and other job queues", "compare.bench"),
    "deliveries": Benchmark(
        "cost per delivery, compared with plain loops, a textbook queue and other job queues", "compare.deliveries"
    ),
    "race": Benchmark("throughput of the relay and another job queue, in alternating runs", "compare.race"),
    "life": Benchmark("PostgreSQL's cost of inserting, delivering and deleting a job", "compare.life"),
    "wal": Benchmark("total WAL per job, including checkpoints and vacuum", "storage.wal"),
    "payloads": Benchmark("WAL and disk space per job, by payload size and compression", "storage.payloads"),
    "responses": Benchmark("cost per job of store_responses", "storage.responses"),
    "idle": Benchmark("latency from commit to receiver on an idle system", "compare.idle"),
    "trickle": Benchmark("cost per job when traffic is too light for batching", "compare.trickle"),
    "rest": Benchmark("cost of one minute without jobs", "compare.rest"),
    "hot": Benchmark("one busy entity alongside 2,000 others", "compare.hot"),
    "producers": Benchmark("impact of NOTIFY on concurrent producers", "produce.producers"),
    "replicas": Benchmark("throughput with 1, 2, 4 and 8 replicas", "replica.replicas"),
    "many": Benchmark("cost of idle destinations", "replica.many"),
    "sizing": Benchmark("slow receivers, small batches, memory, and latency under load", "compare.sizing"),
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
