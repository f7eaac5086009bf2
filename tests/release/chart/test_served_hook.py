"""The output of served.py, the hook that runs after an install, upgrade or rollback. It must never fail a release."""

import json
import subprocess
import sys

import psycopg
import pytest

from tests.release.chart.served import prepare
from tests.support.chart.helm import CHART
from tests.support.ports import free_port


@pytest.fixture
def hook(tmp_path):
    """A function that runs served.py with the destination `billing` configured, and returns the output lines."""

    def run(dsn=None, common=(), **databases):
        groups = {"databases": databases} if databases else {"database": {"dsn": dsn, **dict(common)}}
        destinations = {"billing": {"url": "http://127.0.0.1:9/", "signed": False}}
        (tmp_path / "relay.yaml").write_text(json.dumps(groups | {"destinations": destinations}))
        argv = [sys.executable, CHART / "files/served.py", "outbox", "relay", "0"]
        environment = {"RELAY_CONFIG": str(tmp_path / "relay.yaml")}
        return subprocess.run(argv, env=environment, capture_output=True, text=True, check=True).stdout.splitlines()

    return run


def test_hook_reports_that_every_destination_is_served(hook, database):
    prepare(database, registered=["billing"], served=["billing"])
    assert hook(database) == ["every registered destination is served"]


def test_hook_warns_about_a_destination_left_by_a_rollback_even_if_old_replicas_serve_it(hook, database):
    prepare(database, registered=["audit", "billing"], served=["audit", "billing"])
    [line] = hook(database)
    assert line.startswith("WARNING: audit ")
    assert line.endswith("kubectl --namespace outbox exec deploy/relay -- relay sync --retire audit")


def test_hook_warns_about_a_destination_that_no_replica_serves_yet(hook, database):
    prepare(database, registered=["billing"], served=[])
    [line] = hook(database)
    assert line.startswith("WARNING: billing is registered, but no running replica serves it yet")


def test_sleeping_database_counts_as_served_only_if_a_replica_checked_it_recently(hook, database):
    prepare(database, registered=["billing"], served=[])
    with psycopg.connect(database, autocommit=True) as connection:
        connection.execute("INSERT INTO outbox.visit VALUES (true, now(), 'r2', '0', 300, '{billing}', false)")
        assert hook(database, {"sleep_after_s": 60}) == ["every registered destination is served"]
        connection.execute("UPDATE outbox.visit SET seen_at = now() - interval '631 s'")
        assert "no running replica serves it yet" in hook(database, {"sleep_after_s": 60})[0]


def test_heartbeat_and_sleeping_database_check_with_future_timestamps_are_ignored(hook, database):
    prepare(database, registered=["billing"], served=["billing"])
    with psycopg.connect(database, autocommit=True) as connection:
        connection.execute("INSERT INTO outbox.visit VALUES (true, now(), 'r2', '0', 300, '{billing}', false)")
        connection.execute("UPDATE outbox.visit SET seen_at = seen_at + interval '1 h'")
        connection.execute("UPDATE outbox.replica SET seen_at = seen_at + interval '1 h'")
    assert "no running replica serves it yet" in hook(database, {"sleep_after_s": 60})[0]


def test_hook_warns_about_a_database_without_the_outbox_tables(hook, new_database):
    [line] = hook(new_database)
    assert line.startswith("WARNING: the destinations could not be checked (UndefinedTable)")


def test_each_warning_lists_the_affected_databases(hook, several):
    dsns = several("north", "south", "east")
    for name, dsn in dsns.items():
        prepare(dsn, registered=["billing"] if name == "east" else ["audit", "billing"], served=["billing"])
    dsns["west"] = f"host=127.0.0.1 port={free_port()}"
    left, unreachable = hook(named={name: {"dsn": dsn} for name, dsn in dsns.items()})
    assert left.startswith("WARNING: audit is registered in north, south, but not configured in this revision")
    assert unreachable.startswith("WARNING: the destinations could not be checked in west (OperationalError)")


def test_hook_checks_listed_databases_and_reports_an_invalid_row(hook, database):
    prepare(database, registered=["billing"], served=[])
    query = "SELECT unnest(ARRAY['north', 'Bad Name']) AS name, current_database()::text AS dbname"
    row, waiting = hook(listed={"dsn": database, "query": query})
    assert (row.startswith("WARNING: databases.listed: "), "Bad Name" in row) == (True, True)
    assert waiting.startswith("WARNING: billing is registered in north, but no running replica serves it yet")
