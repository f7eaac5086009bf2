"""How many times each statement scans the dead index entries of delivered jobs while vacuum is blocked."""

from collections.abc import Iterator
from contextlib import closing
from typing import get_args

import psycopg
import pytest

from relay.database.statements import Parameters
from relay.engine.claim.store import claim_parameters
from relay.engine.lanes.locking import lane_parameters
from relay.model.claim import ClaimRange, Cursor
from tests.support.engine.backlog import disable_autovacuum
from tests.support.engine.plan import Mode, Planner, buffers
from tests.support.postgres import Postgres

_FILL = """
INSERT INTO outbox.destination (name) VALUES ('shop'), ('lanes');
INSERT INTO outbox.job (destination, topic, payload)
SELECT 'shop', 't', to_json(repeat('x', 500)) FROM generate_series(1, 10000)
"""
_CLAIM = """
UPDATE outbox.job
   SET status = 'running', claims = 1, attempts = 1, locked_by = 'first', locked_until = now() + interval '1 h'
 WHERE id <= 9900
"""
_SETTLE = """
UPDATE outbox.job
   SET status = 'done', holds_lane = false, locked_by = NULL, locked_until = NULL, finished_at = now() - interval '1 h'
 WHERE id <= 9890
"""
STATEMENTS: dict[str, Parameters] = {
    "status": {"cap": 50, "running": False, "left_out": None, "large": []},
    "expired_leases": {"destinations": ["shop"], "limit": 200},
}
NO_RANGES: Parameters = {"destinations": [], "priorities": [], "retries": [], "after_run_at": [], "after_id": []}
EARLIER = 300  # the number of delivered jobs that _WEAR leaves in the lane
# The low fillfactor puts each job of the lane on its own page, as in a table with the jobs of many entities.
_WEAR = """
ALTER TABLE outbox.job SET (fillfactor = 10);
INSERT INTO outbox.job (destination, topic, entity_key, payload)
SELECT 'lanes', 't', 'e', to_json(repeat('x', 500)) FROM generate_series(1, 300);
DO $$
DECLARE
    next_id bigint;
BEGIN
    FOR next_id IN SELECT id FROM outbox.job WHERE destination = 'lanes' LOOP
        UPDATE outbox.job
           SET status = 'running', claims = 1, locked_by = 'first', locked_until = now()
         WHERE id = next_id;
        UPDATE outbox.job
           SET status = 'done', holds_lane = false, locked_by = NULL, locked_until = NULL,
               finished_at = now() - interval '1 h'
         WHERE id = next_id;
    END LOOP;
END
$$
"""
_NEXT = """
INSERT INTO outbox.job (destination, topic, entity_key, payload) VALUES ('lanes', 't', 'e', '{}') RETURNING run_at
"""
LEASE: Parameters = {"locked_by": "first", "lease_s": 60.0, "inline_bytes": 1 << 20}


@pytest.fixture(scope="module")
def held_back(postgres: Postgres, template: str) -> Iterator[Planner]:
    """A planner for a table in which most jobs were delivered while another session held an old snapshot."""
    dsn = postgres.create_database("held_back", template=template)
    with psycopg.connect(dsn, autocommit=True) as connection, psycopg.connect(dsn) as holder:
        disable_autovacuum(connection)
        holder.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        holder.execute("SELECT FROM outbox.destination")
        for each in (_FILL, _CLAIM, _SETTLE, _WEAR, "ANALYZE outbox.job"):
            connection.execute(each.encode())
        with closing(Planner(dsn)) as planner:
            yield planner


@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize("name", STATEMENTS)
def test_statement_scans_the_dead_index_entries_at_most_once(held_back: Planner, name: str, mode: Mode) -> None:
    with held_back.use_statistics("analysed"):
        one_pass = buffers(held_back.explain("first_due", {"known": []}, mode, analyze=True))
        pages = buffers(held_back.explain(name, STATEMENTS[name], mode, analyze=True))
    assert one_pass > 1_000
    assert pages / one_pass < 1.3


@pytest.mark.parametrize("mode", get_args(Mode))
def test_statements_that_resume_from_a_watermark_skip_the_dead_index_entries(held_back: Planner, mode: Mode) -> None:
    with held_back.use_statistics("analysed"):
        [(now_s, last_id)] = held_back.fetch("SELECT extract(epoch FROM now())::float8, max(id) FROM outbox.job")
        statements: dict[str, Parameters] = {
            "first_pending": {"served": ["shop", "lanes"], "since_s": now_s, **NO_RANGES},
            "unfinished": {"ids": list(range(9891, 9901)), "after": last_id, "left_out": [], "limit": 100},
            "status": {"cap": 50, "running": True, "left_out": [], "large": []},
            "lanes": {
                "destinations": ["lanes"],
                "max_lanes": 9,
                "first_ids": [],
                "left_out": [],
                "late_ids": [],
                "show": 9,
                "cap": 9,
                "detailed": True,
            },
        }
        pages = {name: buffers(held_back.explain(name, each, mode, analyze=True)) for name, each in statements.items()}
    assert max(pages.values()) < EARLIER / 2, pages


@pytest.mark.parametrize("mode", get_args(Mode))
def test_lane_lookup_scans_dead_index_entries_only_if_no_live_job_is_found_first(
    held_back: Planner, mode: Mode
) -> None:
    def passes(name: str, parameters: Parameters) -> int:
        return buffers(held_back.explain(name, {**parameters, **LEASE}, mode, analyze=True)) // EARLIER

    def claim_the_next_job() -> int:
        [(run_at,)] = held_back.fetch(_NEXT)
        ranges = claim_parameters([ClaimRange("lanes", 1, 8, 8, Cursor(run_at))], single_row=False)
        return passes("claim", {**ranges})

    with held_back.use_statistics("analysed"):
        # One of the two scans is the unique index check that runs when a job starts.
        assert claim_the_next_job() == 2
        assert claim_the_next_job() == 0
        held_back.fetch(
            "UPDATE outbox.job SET status = 'dead', holds_lane = false, locked_by = NULL, locked_until = NULL,"
            " finished_at = now() WHERE destination = 'lanes' AND status = 'running' RETURNING id"
        )
        assert passes("settle_lanes", lane_parameters({("lanes", "e"): True})) == 2
