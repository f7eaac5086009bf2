"""Times a full comparison of unchanged documents, each an issue with its repository, two comments and a label.

The batches run in one session, each in its own durable transaction, as in a replica. All the work is in that session,
so its memory is the comparison's memory. The run fails unless it finds exactly the one document that differs.
"""

import time
from collections.abc import Sequence

import psycopg
from psycopg.types.json import Jsonb

from benchmarks.catalog import Figures
from benchmarks.kit import cpu
from benchmarks.kit.installations import create_migrated_db
from benchmarks.kit.jobs import connect, fetch_row
from benchmarks.kit.memory import status_kib
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.schema.queries import ISSUE_QUERY, ISSUE_TABLES
from tests.support.schema.tracker import definition

_ROWS = """
INSERT INTO outbox.destination (name, topics) VALUES ('search', '{{issues.*}}');
INSERT INTO repository SELECT n, 'repository ' || n FROM generate_series(0, 999) AS n;
INSERT INTO label SELECT n, 'label ' || n FROM generate_series(0, 99) AS n;
INSERT INTO issue SELECT n, n % 1000, md5(n::text) FROM generate_series(1, {size}) AS n;
INSERT INTO comment (issue_id, body) SELECT id, repeat(title, 3) FROM issue, generate_series(1, 2);
INSERT INTO issue_label SELECT id, id % 100 FROM issue;
ANALYZE;
"""
# Storing the digests directly saves delivering every document first.
_DIGESTS = """
INSERT INTO outbox.capture_document (capture, id, key, digest)
SELECT 'issues', d.id, d.id, sha256(convert_to(to_jsonb(d)::text, 'UTF8')) FROM ({query} OFFSET 0) d;
UPDATE issue SET title = 'changed' WHERE id = 7;
"""
_FOUND = "SELECT (SELECT array_agg(entity_key) FROM outbox.job), examined FROM outbox.capture_scan"


def _compare(connection: psycopg.Connection, size: int) -> dict[str, float]:
    pid, peak_kib = connection.info.backend_pid, 0
    began_s, began_cpu_s = time.monotonic(), cpu.process_cpu_s(pid)
    while fetch_row(connection, "SELECT outcome FROM outbox.scan_capture('issues')") == ("done",):
        peak_kib = max(peak_kib, status_kib(pid, "RssAnon"))
    took_s, cpu_s = time.monotonic() - began_s, cpu.process_cpu_s(pid) - began_cpu_s
    assert fetch_row(connection, _FOUND) == (["issues:7"], size), "the comparison has a wrong result"
    return {
        "per_s": round(size / took_s),
        "cpu_us": round(1e6 * cpu_s / size, 1),
        "session_mib": round(peak_kib / 1024, 1),
    }


async def measure(sizes: Sequence[int]) -> Figures:
    """Prints the rate, the CPU time per document and the session's private memory, for each number of documents."""
    print(f"\nComparison of unchanged documents:\n{'documents':>10}{'per second':>12}{'CPU µs':>8}{'MiB':>7}")
    found = {}
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres:
        for size in sizes:
            dsn = await create_migrated_db(postgres, f"issues_{size}")
            with connect(dsn) as connection:
                connection.execute((ISSUE_TABLES + _ROWS + _DIGESTS).format(size=size, query=ISSUE_QUERY).encode())
                connection.execute("SELECT outbox.capture_query('issues', %s)", [Jsonb(definition("public"))])
            with connect(dsn) as connection:
                each = found[str(size)] = _compare(connection, size)
            print(f"{size:10}{each['per_s']:12}{each['cpu_us']:8.1f}{each['session_mib']:7.1f}", flush=True)
    return found
