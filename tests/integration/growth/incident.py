"""Builds the growth test's dataset from incident.sql, and provides its configuration and job placeholders."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import psycopg

from tests.support.configuration import merge_groups
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.endpoints.tenants import SECRET
from tests.support.installation import Installation
from tests.support.receiver import Receiver

#: The minimum number of jobs in each of the dataset's 16 large parts (groups of similar jobs). This is twice the
#: largest page size of any list.
MIN_PART_SIZE = 200
_ENDPOINTS = {"down": "acme", "quiet": "acme", "other": "globex"}
_INDEXES = "SELECT indexrelid::regclass::text FROM pg_index WHERE indrelid = 'outbox.job'::regclass"
_TABLES = "SELECT tablename FROM pg_tables WHERE schemaname = 'outbox'"
_NEWEST = "SELECT max(id) FROM outbox.job WHERE destination = %s AND {}"
# The SQL condition for each job placeholder. A placeholder resolves to the newest job that currently matches.
_JOBS = {
    "done": "status = 'done' AND entity_key LIKE 'paid-%%'",
    "dead": "status = 'dead' AND holds_lane",
    "blocked": "status = 'blocked'",
    "retrying": "status = 'pending' AND attempts > 0 AND run_at > now() AND entity_key LIKE 'retry-%%'",
    "scheduled": "status = 'pending' AND scheduled_at IS NOT NULL",
    "due": "status = 'pending' AND attempts = 0 AND entity_key LIKE 'due-%%'",
    "discarded": "status = 'discarded'",
}


def configure(installation: Installation, receiver: Receiver, destinations: Mapping = {}, **groups: Mapping) -> None:
    """Writes the configuration file. `destinations` adds or changes destinations, and `groups` adds sections."""
    names = ("billing", "search", *destinations)
    usual = {name: {"url": receiver.url(f"/{name}"), "topics": ["order.*"]} for name in names}
    installation.environment["ENDPOINT_KEY"] = KEY
    # At full length, one case resends more jobs than the default hourly limit allows.
    installation.groups = {"endpoints": {**SECTION, "resends_per_hour": 100_000_000}}
    installation.configure(merge_groups(usual, destinations), **groups)


def add_endpoints(dsn: str, receiver: Receiver) -> dict[str, str]:
    """Adds the endpoints. Returns their generated names."""
    query = "SELECT outbox.add_endpoint(%s, %s, on_dead => 'block', secret => %s)"
    with psycopg.connect(dsn, autocommit=True) as connection:
        return {
            name: connection.execute(query, [tenant, receiver.url(f"/{name}"), SECRET]).fetchone()[0]
            for name, tenant in _ENDPOINTS.items()
        }


def fill(dsn: str, n: int, endpoints: Mapping[str, str], *, sparse: bool) -> None:
    """Inserts the jobs. `sparse` lowers the index fillfactor, so that even a small index has many pages."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        for (table,) in connection.execute(_TABLES).fetchall():
            connection.execute(f"ALTER TABLE outbox.{table} SET (autovacuum_enabled = off)")
        connection.execute("SET session_replication_role = replica")
        connection.execute(Path(__file__).with_suffix(".sql").read_bytes(), {"n": n, **endpoints})
        # 90 is the default. Setting it explicitly makes `relay check --schema` report differences at every size.
        for (index,) in connection.execute(_INDEXES).fetchall():
            connection.execute(f"ALTER INDEX {index} SET (fillfactor = {10 if sparse else 90})")
        if sparse:
            # An INSERT also fills the gaps in earlier pages, and the larger table has more of them.
            connection.execute("CLUSTER outbox.job USING job_pkey")
        connection.execute("VACUUM (ANALYZE) outbox.job, outbox.attempt, outbox.timer, outbox.endpoint")


@dataclass(frozen=True)
class Placeholders:
    """Resolves the placeholders in a case.

    For example, `{down}` is an endpoint's name, `{dead}` is a dead job of `billing`, and `{ep_dead}` is a dead job of
    the endpoint `down`.
    """

    connection: psycopg.Connection
    endpoints: Mapping[str, str]

    def __getitem__(self, name: str) -> str:
        if name in self.endpoints:
            return self.endpoints[name]
        if name == "database":
            return self.connection.info.dbname
        if name == "unrouted":
            return self._one("SELECT max(id) FROM outbox.job WHERE status = 'unrouted'")
        if name == "replay":
            return self._one("SELECT max(id) FROM outbox.replay")
        destination = self.endpoints["down"] if name.startswith("ep_") else "billing"
        condition = _JOBS[name.removeprefix("ep_")]
        return self._one(_NEWEST.format(condition), destination)

    def _one(self, query: str, *parameters: str) -> str:
        [(found,)] = self.connection.execute(query, parameters).fetchall()
        assert found is not None, f"no row for {query}"
        return str(found)
