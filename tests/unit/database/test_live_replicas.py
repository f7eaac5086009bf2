"""All statements agree on which replicas are alive. A view for that would cost every installation a migration."""

import re

import pytest

from relay.database.statements import SQL
from relay.model.fleet import HEARTBEAT_TTL_S
from tests.support.markdown import text

ALIVE = "seen_at BETWEEN now() - {0} AND statement_timestamp() + {0}"
PARAMETER, LITERAL = "%(alive)s::interval", f"interval '{HEARTBEAT_TTL_S:g} s'"


def test_only_the_beat_counts_a_replica_without_the_usual_condition() -> None:
    unusual = {
        name
        for name, source in SQL.items()
        for line in source.decode().splitlines()
        if re.search(r"seen_at (BETWEEN|[<>])", line)
        and (PARAMETER in line or LITERAL in line)
        and ALIVE.format(PARAMETER) not in line
    }
    assert unusual == {"heartbeat"}


@pytest.mark.parametrize(
    ("file", "condition"),
    [
        ("schema/fleet.sql", f"seen_at > now() - {LITERAL}"),
        ("schema/insert.sql", f"clock_timestamp())) < {HEARTBEAT_TTL_S:g})"),
        ("schema/endpoints.sql", f"clock_timestamp())) < {HEARTBEAT_TTL_S:g} THEN"),
        # The hook also runs in the images of earlier releases, which lack the constant.
        ("charts/relay/files/served.py", ALIVE.format(LITERAL)),
    ],
    ids=["longest wait", "idle flag", "idle flag of endpoints", "chart"],
)
def test_sql_that_runs_without_the_relay_lets_a_heartbeat_count_as_long(file: str, condition: str) -> None:
    assert condition in text(file)
