"""A Citus cluster of one coordinator and two workers, set up with the YAML and SQL in docs/deploy/citus.md."""

import asyncio
import json
import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import yaml
from psycopg.conninfo import make_conninfo

from tests.support.installation import Installation
from tests.support.markdown import snippet
from tests.support.postgres import Postgres
from tests.support.program import CommandResult

PAGE = "docs/deploy/citus.md"
OPTIONS = {
    "shared_preload_libraries": "citus",
    "fsync": "off",
    "wal_level": "logical",
    "citus.enable_statistics_collection": "off",
    "citus.shard_count": "4",
    # A prepared transaction on a crashed worker keeps its locks until two-phase commit recovery runs.
    "citus.recover_2pc_interval": "500ms",
}
_ORDERS = """
CREATE TABLE orders (customer_id bigint PRIMARY KEY, id bigint, status text, version integer DEFAULT 0);
SELECT create_distributed_table('orders', 'customer_id');
GRANT ALL ON orders TO shop;
INSERT INTO orders (customer_id, id) SELECT n, 42 FROM generate_series(1, 40) n;
"""
_GROUP = """
SELECT groupid FROM pg_dist_placement WHERE shardid = get_shard_id_for_distribution_column('orders', %s::bigint)
"""


@dataclass
class Cluster:
    """The nodes of a Citus cluster. A server's index in `servers` is its Citus group id, and 0 is the coordinator."""

    servers: Sequence[Postgres]
    installation: Installation

    def dsn(self, group: int = 0, user: str = "postgres") -> str:
        """The connection string of a node."""
        return make_conninfo(self.servers[group].dsn(), user=user)

    async def connect(self, group: int = 0, user: str = "postgres") -> psycopg.AsyncConnection:
        """Opens an autocommit connection to a node."""
        return await psycopg.AsyncConnection.connect(self.dsn(group, user), autocommit=True)

    async def run(
        self, text: str, values: Sequence[object] | None = None, *, group: int = 0, user: str = "postgres"
    ) -> list[tuple[Any, ...]]:
        """Runs SQL statements on a node, and returns the rows of the first statement."""
        async with await self.connect(group, user) as connection:
            cursor = await connection.execute(text.encode(), values)
            return await cursor.fetchall() if cursor.description is not None else []

    async def form(self, workers: int = 2) -> None:
        """Joins the servers into a cluster, and creates the non-superuser role `owner`, which runs migrations."""
        await self.run("SELECT citus_set_coordinator_host('127.0.0.1', %s)", [self.servers[0].port])
        for group in range(1, workers + 1):
            await self.add(group)
        await self.run("CREATE ROLE owner LOGIN CREATEROLE")
        await self.run("GRANT CREATE ON DATABASE postgres TO owner")

    async def add(self, group: int) -> None:
        """Adds a server to the cluster as a worker."""
        await self.run("SELECT citus_add_node('127.0.0.1', %s)", [self.servers[group].port])

    def configure(self, url: str = "https://billing.example/", *, where: str = "", **groups: Mapping[str, Any]) -> None:
        """Writes the documented configuration for an outbox on every node.

        `where` is appended to the query that lists the nodes.
        """
        page = yaml.safe_load(snippet(PAGE, "yaml nodes"))
        listed = page["databases"]["listed"]
        listed |= {"hosts": ["127.0.0.1"], "query": listed["query"] + where, "every_s": 0.5}
        self.installation.configure({"billing": {"url": url, "topics": ["order.*"]}}, **page | groups)

    def configure_coordinator(self, url: str = "https://billing.example/") -> None:
        """Writes a configuration for the outbox on the coordinator."""
        destinations = {"billing": {"url": url, "topics": ["order.*"]}}
        self.installation.configure(destinations, database={"dsn": {"env": "COORDINATOR_DSN"}})

    async def relay(self, *arguments: str, code: int | None = 0) -> CommandResult:
        """Runs a `relay` command and asserts its exit code. `code=None` accepts any nonzero code.

        `migrate` connects to the coordinator as `owner`, and all other commands connect as `relay`.
        """
        environment = self.installation.environment
        environment["COORDINATOR_DSN"] = self.dsn(user="owner" if arguments[0] == "migrate" else "relay")
        done = await self.installation.command(*arguments)
        environment["COORDINATOR_DSN"] = self.dsn(user="relay")
        assert done.code != 0 if code is None else done.code == code, done
        return done

    async def shell(self, script: str, **variables: str) -> None:
        """Runs a shell script with `relay` and the PostgreSQL binaries on the PATH, and asserts that it succeeds."""
        environment = self.installation.environment
        path = os.pathsep.join([str(self.servers[0].binaries), str(Path(sys.executable).parent), environment["PATH"]])
        process = await asyncio.create_subprocess_exec(
            *("sh", "-ec", script),
            env=environment | variables | {"PATH": path},
            cwd=Path(environment["RELAY_CONFIG"]).parent,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        output, _ = await process.communicate()
        assert process.returncode == 0, output.decode()

    async def psql(self, text: str, dsn: str | None = None) -> None:
        """Runs statements one at a time with psql, by default on the coordinator.

        If the statements were sent as one string, Citus would forward the whole string to the workers.
        """
        await self.shell('printf %s "$TEXT" | psql -v ON_ERROR_STOP=1 "$DSN"', TEXT=text, DSN=dsn or self.dsn())

    async def install(self) -> None:
        """Migrates and syncs the configured databases, and creates the logins and the distributed table `orders`."""
        await self.relay("migrate")
        await self.psql(snippet(PAGE, "sql logins"))
        await self.relay("sync")
        await self.psql(_ORDERS)

    async def install_on_every_node(self, url: str = "https://billing.example/") -> None:
        """Follows the documented steps to install an outbox on every node."""
        self.configure(url)
        await self.install()
        await self.psql(snippet(PAGE, "sql table"))

    async def findings(self, *, code: int | None = 0) -> list[tuple[str, str]]:
        """Returns the level and message of each `relay check` result about Citus."""
        lines = [json.loads(line) for line in (await self.relay("check", "--json", code=code)).output.splitlines()]
        return [(each["level"], each["sentence"]) for each in lines if each.get("subject") == "citus"]

    async def group_of(self, customer: int) -> int:
        """Returns the group id of the worker that stores a customer's shard."""
        [(group,)] = await self.run(_GROUP, [customer])
        return int(group)

    async def jobs(self) -> list[int]:
        """The number of jobs in each node's outbox."""
        return [(await self.run("SELECT count(*) FROM outbox.job", group=group))[0][0] for group in range(3)]


async def update_orders(connection: psycopg.AsyncConnection, *customers: int) -> None:
    """Increments the version of each customer's order and inserts a job with that version, in one transaction."""
    async with connection.transaction():
        for customer in sorted(customers):
            update = "UPDATE orders SET version = version + 1 WHERE customer_id = %s AND id = 42 RETURNING version"
            [(version,)] = await (await connection.execute(update, [customer])).fetchall()
            await connection.execute(
                "INSERT INTO new_job (customer_id, topic, entity_key, payload) VALUES (%s, 'order.changed', %s, %s)",
                [customer, f"{customer}/order-42", json.dumps({"customer": customer, "version": version})],
            )
