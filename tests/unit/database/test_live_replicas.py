"""All SQL statements must use the same definition of a live replica.

A shared view would enforce this, but would require a migration in every installation.
"""

import re

import pytest

from relay.database.statements import SQL
from relay.model.fleet import HEARTBEAT_TTL_S
from tests.support.markdown import text

ALIVE = "seen_at BETWEEN now() - {0} AND statement_timestamp() + {0}"
PARAMETER, LITERAL = "%(alive)s::interval", f"interval '{HEARTBEAT_TTL_S:g} s'"


def test_statements_use_the_standard_liveness_condition() -> None:
    unusual = {
        name
        for name, source in SQL.items()
        for line in source.decode().splitlines()
        if re.search(r"seen_at (BETWEEN|[<>])", line)
        and (PARAMETER in line or LITERAL in line)
        and ALIVE.format(PARAMETER) not in line
    }
    # A migration's check may follow a long lock wait in the same message, so it needs clock_timestamp().
    assert unusual == {"heartbeat", "reject_older_replicas"}


@pytest.mark.parametrize(
    ("file", "condition"),
    [
        ("schema/fleet.sql", f"seen_at > now() - {LITERAL}"),
        ("relay/database/sql/migrate/reject_older_replicas.sql", f"seen_at + {LITERAL}"),
        ("schema/insert.sql", f"clock_timestamp())) < {HEARTBEAT_TTL_S:g}\n"),
        ("schema/endpoints.sql", f"clock_timestamp())) < {HEARTBEAT_TTL_S:g} THEN"),
    ],
    ids=["longest wait", "migration", "idle flag", "idle flag of endpoints"],
)
def test_hardcoded_heartbeat_ttl_in_the_schema_matches_the_constant(file: str, condition: str) -> None:
    assert condition in text(file)
