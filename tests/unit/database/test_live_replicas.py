"""All statements agree on which replicas are alive. A view for that would cost every installation a migration."""

from relay.database.statements import SQL
from tests.support.pages import text

ALIVE = "seen_at BETWEEN now() - interval '15 s' AND statement_timestamp() + interval '15 s'"


def test_only_the_beat_counts_a_replica_without_the_usual_condition() -> None:
    sources = {name: each.decode() for name, each in SQL.items()} | {"served": text("charts/relay/files/served.py")}
    unusual = [
        name
        for name, source in sources.items()
        for line in source.splitlines()
        if "seen_at" in line and "'15 s'" in line and ALIVE not in line
    ]
    assert set(unusual) == {"heartbeat"}
