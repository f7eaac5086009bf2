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
    "ordinary": Benchmark("beside graphile-worker, with a distant database and slow commits", "compare.ordinary"),
    "traffic": Benchmark("steady traffic of 20, 100 and 500 jobs a second, beside graphile-worker", "compare.traffic"),
    "senders": Benchmark("beside pgrelay, and beside ulak if RELAY_TEST_ULAK is set", "senders.run"),
    "insert": Benchmark("what an INSERT costs the producer's backend", "produce.insert"),
    "commits": Benchmark("the rate of producers with slow commits, with NOTIFY and without", "produce.commits"),
    "lanes": Benchmark("bursts, locked lanes, busy entities and the cost of order", "order.lanes"),
    "databases": Benchmark("what 32 databases cost one replica; needs the git history", "multidb.run"),
    "sleep": Benchmark("two replicas with 1,000 databases that sleep; needs 10 GB of disk", "sleep.run"),
    "latest": Benchmark("a backlog of versions, with latest_only and without", "order.latest"),
    "retain": Benchmark("what retention costs concurrent claims, and bloat over 20 turnovers", "storage.retain"),
    "snapshot": Benchmark("the snapshot of a large captured table, killed and continued", "produce.snapshot"),
    "timers": Benchmark("how punctual timers are, and how 100,000 fire together", "order.timers"),
    "urgent": Benchmark("how long fresh events wait behind an import of their entities", "order.urgent"),
    "kept": Benchmark("what delivered jobs cost a claim while they are kept", "storage.kept"),
    "backlog": Benchmark("the pages that a claim reads with 10 million jobs due", "storage.claim_pages"),
    "recurring": Benchmark("the pages of a job whose entity recurs, while vacuum is held back", "storage.recurring"),
    "hanging": Benchmark("how a hanging destination affects 19 others", "replica.hanging"),
    "rate": Benchmark("how exactly a rate limit holds", "replica.rate"),
    "pages": Benchmark("the database pages that each page of the dashboard reads", "storage.pages"),
    "portal-pages": Benchmark("the database pages that each page of the portal reads", "storage.portal_pages"),
    "tracing": Benchmark("what tracing costs a replica, in a backlog and at 100 jobs a second", "replica.tracing"),
    "httpx": Benchmark("what a job costs a replica with the setting httpx, and without", "replica.http_clients"),
    "libraries": Benchmark("what the relay gains by undocumented parts of libraries", "replica.libraries"),
    "https": Benchmark("what HTTPS costs, and whom a storm of handshakes delays", "https.run"),
    "tenants": Benchmark("what 100,000 endpoints of 20,000 tenants cost, a tenth of them broken", "tenants.run"),
    "capture": Benchmark("what capture costs the application's statements", "produce.capture"),
    "identity": Benchmark("what signing a request with a cloud identity costs", "replica.identity"),
    "profile": Benchmark("where the CPU time of a replica goes", "replica.profile"),
    "bench": Benchmark(
        "the relay beside bare loops, the textbook queue and the peers, with all that follow", "compare.bench"
    ),
    "deliveries": Benchmark(
        "the cost of a delivery, beside bare loops, the textbook queue and the peers", "compare.deliveries"
    ),
    "race": Benchmark("deliveries a second of the relay and of a peer, by turns", "compare.race"),
    "life": Benchmark("what INSERT, delivery and deletion of a job cost PostgreSQL", "compare.life"),
    "wal": Benchmark("the WAL of a job's whole life, with checkpoints and vacuum", "storage.wal"),
    "responses": Benchmark("the cost per job of `store_responses`", "storage.responses"),
    "idle": Benchmark("the time from commit to receiver on an idle system", "compare.idle"),
    "trickle": Benchmark("the cost of a job that shares no statement with another", "compare.trickle"),
    "rest": Benchmark("the cost of a minute without jobs", "compare.rest"),
    "hot": Benchmark("one busy entity beside 2,000 others", "compare.hot"),
    "producers": Benchmark("what NOTIFY costs concurrent producers", "produce.producers"),
    "replicas": Benchmark("deliveries with 1, 2, 4 and 8 replicas", "replica.replicas"),
    "many": Benchmark("what destinations without jobs cost", "replica.many"),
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
