"""Receivers mirror a query over five tables, on the oldest and newest supported PostgreSQL."""

import pytest

from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support import postgres_versions
from tests.support.installation import Installation
from tests.support.postgres import Postgres
from tests.support.query_mirror import QueryMirror
from tools.matrix import MAJORS

# Random writers deadlock often.
SERVER = {"fsync": "off", "deadlock_timeout": "100ms"}
ROUND = ["nothing", "snapshot", "nothing", "kill", "compare", "nothing", "truncate", "snapshot"]


@pytest.mark.parametrize("major", [MAJORS[0], MAJORS[-1]])
async def test_indexes_match_the_query_after_random_writes_snapshots_and_kills(major, receiver, seed, length, report):
    binaries = postgres_versions.binaries(major)
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=SERVER, binaries=binaries) as postgres:
        dsn = postgres.create_database("tracker")
        await migrate(dsn)
        async with Installation(sandbox, sandbox.path, dsn) as installation:
            mirror = QueryMirror(installation, receiver, dsn, seed)
            errors = await mirror.run(ROUND * length(3, 50))
    report("  ".join(f"{name} {number}" for name, number in mirror.counts.items()))

    assert errors == []
    assert mirror.counts.keys() == {"transactions", "issues.created", "issues.updated", "issues.deleted"}
