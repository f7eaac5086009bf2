"""The cost of the plugin's wait methods grows linearly, not quadratically, with the number of jobs in a test."""

from pathlib import Path

import pytest

from tests.support.markdown import snippet
from tests.system.testing.application import run_pytest

# If every request or call read all jobs, each job would be read at least JOBS / 2 times on average.
TESTS = """
import psycopg
import pytest

JOBS, MOST_READS = 200, 50
INSERT = '''
INSERT INTO outbox.job (tenant, topic, entity_key, payload, expires_at)
SELECT 'acme', 'order.paid', 'order-' || n %% 50, '{}', %s FROM generate_series(1, %s) n
'''
ROWS_READ = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relid = 'outbox.job'::regclass"
EXPIRED = "SELECT count(*) FROM outbox.job WHERE discard_reason = 'expired'"
WAITS = {
    "nothing_waits": lambda outbox: outbox.nothing_waits(),
    "received_by": lambda outbox: outbox.received_by("acme"),
    "delivered": lambda outbox: [outbox.delivered("order.paid") for _ in range(JOBS)],
    "discarded": lambda outbox: [outbox.discarded("order.paid") for _ in range(JOBS)],
}


@pytest.mark.parametrize("wait", WAITS)
def test_each_job_is_read_a_few_times(outbox, outbox_dsn, wait):
    outbox.timeout_s = 60
    with psycopg.connect(outbox_dsn, autocommit=True) as application:
        application.execute("TRUNCATE outbox.job")
        if wait == "received_by":
            outbox.add_endpoint("acme")
        # Within one transaction, PostgreSQL counts the rows that the plugin reads apart from those of the replica.
        plugin = outbox._jobs._connection
        plugin.execute("SELECT")
        [(before,)] = plugin.execute(ROWS_READ)
        application.execute(INSERT, ["2020-01-01" if wait == "discarded" else None, JOBS])
        while wait == "discarded" and application.execute(EXPIRED).fetchone() < (JOBS,):
            pass
    WAITS[wait](outbox)
    with outbox._arrived:
        [(after,)] = plugin.execute(ROWS_READ)
        plugin.commit()
    assert 0 < (after - before) / JOBS < MOST_READS
"""


@pytest.mark.long
def test_wait_methods_read_each_job_a_bounded_number_of_times(new_database: str, tmp_path: Path) -> None:
    conftest, catalogue = (snippet("docs/produce/testing.md", name) for name in ("conftest", "catalogue"))
    (tmp_path / "conftest.py").write_text(conftest + catalogue)
    (tmp_path / "test_cost.py").write_text(TESTS)
    printed = run_pytest(tmp_path, "--tb=short", "--show-capture=no", TEST_DATABASE=new_database)
    assert printed.splitlines()[-1].startswith("4 passed"), printed
