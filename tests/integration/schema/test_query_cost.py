"""The rows that a query capture's batches read do not grow with the number of documents or notes."""

import re
from collections.abc import Callable

import pytest

from tests.support.schema.captured import fetch_value
from tests.support.schema.tracker import Tracker, source

_ROWS_READ = """
SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class
 WHERE relname ~ '^(capture_note|capture_document|issue|comment)'
"""
_EXPLAIN = """
ANALYZE pg_inherits;
LOAD 'auto_explain';
SET auto_explain.log_nested_statements = on; SET auto_explain.log_analyze = on;
SET auto_explain.log_level = notice; SET auto_explain.log_min_duration = 0;
"""
_GROW = """
SET LOCAL session_replication_role = replica;
INSERT INTO issue SELECT n, 2 FROM generate_series(10, 10009) n;
INSERT INTO comment (issue_id) SELECT id FROM issue WHERE id >= 10;
INSERT INTO outbox.capture_document (capture, id, key) SELECT 'issues', n, n FROM generate_series(10, 10009) n;
INSERT INTO outbox.capture_note SELECT 'issues', 'app.issue', 'id', n FROM generate_series(10, 10009) n;
ANALYZE issue, comment;
UPDATE outbox.query_capture SET batch_size = 10;
"""


def count_rows_read(tracker: Tracker, step: Callable[[], object]) -> int:
    with tracker.replica.transaction():
        before = fetch_value(tracker.replica, _ROWS_READ)
        step()
        return fetch_value(tracker.replica, _ROWS_READ) - before


@pytest.mark.slow
def test_batches_read_few_rows_with_plans_from_when_the_tables_were_empty(tracker: Tracker):
    def poll() -> None:
        tracker.replica.execute("SELECT FROM outbox.capture_work(), outbox.query_captures()")

    tracker.admin.execute("VACUUM ANALYZE outbox.capture_note, outbox.capture_document")
    tracker.replica.execute("SET plan_cache_mode = force_generic_plan")
    tracker.start()
    tracker.writer.execute("UPDATE issue SET title = 'new'")
    poll()
    tracker.drain()
    tracker.admin.execute(_GROW)
    tracker.start_scan("compare")

    assert 0 < count_rows_read(tracker, poll) < 20
    assert 10 <= count_rows_read(tracker, tracker.refresh) < 200
    for progress in '{"id": "5000"}', '{"listed": {"after": "5000", "type": "bigint"}}':
        tracker.admin.execute("UPDATE outbox.capture_scan SET batch_size = 10, progress = %s", [progress])
        assert 10 <= count_rows_read(tracker, tracker.scan) < 200


def test_looking_for_migrations_does_not_compare_every_pair_of_partitions(tracker: Tracker):
    tracker.owner.execute("CREATE TABLE item (id int) PARTITION BY LIST (id)")
    for number in range(50):
        tracker.owner.execute(f"CREATE TABLE item_{number} PARTITION OF item FOR VALUES IN ({number})".encode())
    tracker.start(query="SELECT id FROM item", sources=[source("item", "id")], key_origin=None)
    plans: list[str] = []
    with tracker.shop.connect() as connection:
        connection.add_notice_handler(lambda notice: plans.append(notice.message_primary or ""))
        connection.execute(_EXPLAIN)
        connection.execute("SELECT FROM outbox.migrated_captures()")
    assert plans
    assert sum(map(int, re.findall(r"Rows Removed by Join Filter: (\d+)", "".join(plans)))) < 50
