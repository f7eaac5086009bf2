"""How often maintenance reads the index entries of delivered jobs while vacuum is held back."""

from collections.abc import Iterator
from contextlib import closing
from typing import get_args

import psycopg
import pytest

from relay.database.statements import Parameters
from tests.integration.database.backlog import freeze
from tests.integration.database.plan import Mode, Planner, buffers
from tests.support.postgres import Postgres

_FILL = """
INSERT INTO outbox.destination (name) VALUES ('shop');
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
    "status": {"cap": 50, "running": False, "marked": False},
    "expired_leases": {"destinations": ["shop"], "limit": 200},
}


@pytest.fixture(scope="module")
def held_back(postgres: Postgres, template: str) -> Iterator[Planner]:
    """A session on a table whose jobs were almost all delivered during another session's transaction."""
    dsn = postgres.create_database("held_back", template=template)
    with psycopg.connect(dsn, autocommit=True) as connection, psycopg.connect(dsn) as holder:
        freeze(connection)
        holder.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        holder.execute("SELECT FROM outbox.destination")
        for each in (_FILL, _CLAIM, _SETTLE, "ANALYZE outbox.job"):
            connection.execute(each.encode())
        with closing(Planner(dsn)) as planner:
            yield planner


@pytest.mark.parametrize("mode", get_args(Mode))
@pytest.mark.parametrize("name", STATEMENTS)
def test_a_statement_passes_the_dead_entries_only_once(held_back: Planner, name: str, mode: Mode) -> None:
    with held_back.knowing("analysed"):
        one_pass = buffers(held_back.explain("first_due", {"known": []}, mode, analyze=True))
        pages = buffers(held_back.explain(name, STATEMENTS[name], mode, analyze=True))
    assert one_pass > 1_000
    assert pages / one_pass < 1.3
