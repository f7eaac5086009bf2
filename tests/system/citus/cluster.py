"""A coordinator and two workers of Citus, set up with the configuration and the SQL of the page."""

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
    # A transaction that a crashed worker had prepared keeps its locks until then.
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
    """The index of a server is its group: 0 is the coordinator."""

    servers: Sequence[Postgres]
    installation: Installation

    def dsn(self, group: int = 0, user: str = "postgres") -> str:
        """The connection string of a node."""
        return make_conninfo(self.servers[group].dsn(), user=user)

    async def connect(self, group: int = 0, user: str = "postgres") -> psycopg.AsyncConnection:
        """A connection in autocommit."""
        return await psycopg.AsyncConnection.connect(self.dsn(group, user), autocommit=True)

    async def run(
        self, text: str, values: Sequence[object] | None = None, *, group: int = 0, user: str = "postgres"
    ) -> list[tuple[Any, ...]]:
        """Runs statements on a node. Returns the rows of the first."""
        async with await self.connect(group, user) as connection:
            cursor = await connection.execute(text.encode(), values)
            return await cursor.fetchall() if cursor.description is not None else []

    async def form(self, workers: int = 2) -> None:
        """Makes a cluster of the servers. Its user `owner` is no superuser, and migrates."""
        await self.run("SELECT citus_set_coordinator_host('127.0.0.1', %s)", [self.servers[0].port])
        for group in range(1, workers + 1):
            await self.add(group)
        await self.run("CREATE ROLE owner LOGIN CREATEROLE")
        await self.run("GRANT CREATE ON DATABASE postgres TO owner")

    async def add(self, group: int) -> None:
        """Adds a worker."""
        await self.run("SELECT citus_add_node('127.0.0.1', %s)", [self.servers[group].port])

    def configure(self, url: str = "https://billing.example/", *, where: str = "", **groups: Mapping[str, Any]) -> None:
        """Writes the page's configuration for an outbox on every node. `where` narrows its query."""
        page = yaml.safe_load(snippet(PAGE, "yaml nodes"))
        listed = page["databases"]["listed"]
        listed |= {"hosts": ["127.0.0.1"], "query": listed["query"] + where, "every_s": 0.5}
        self.installation.configure({"billing": {"url": url, "topics": ["order.*"]}}, **page | groups)

    def configure_coordinator(self, url: str = "https://billing.example/") -> None:
        """Writes a configuration for the outbox on the coordinator."""
        destinations = {"billing": {"url": url, "topics": ["order.*"]}}
        self.installation.configure(destinations, database={"dsn": {"env": "COORDINATOR_DSN"}})

    async def relay(self, *arguments: str, code: int | None = 0) -> CommandResult:
        """Runs a command with its usual user, and expects this exit code. None stands for any but 0."""
        environment = self.installation.environment
        environment["COORDINATOR_DSN"] = self.dsn(user="owner" if arguments[0] == "migrate" else "relay")
        done = await self.installation.command(*arguments)
        environment["COORDINATOR_DSN"] = self.dsn(user="relay")
        assert done.code != 0 if code is None else done.code == code, done
        return done

    async def shell(self, script: str, **variables: str) -> None:
        """Runs a script that must succeed, with `relay` and the servers' programs."""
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
        """Runs statements one by one, by default on the coordinator. Citus would pass a whole string to the workers."""
        await self.shell('printf %s "$TEXT" | psql -v ON_ERROR_STOP=1 "$DSN"', TEXT=text, DSN=dsn or self.dsn())

    async def install(self) -> None:
        """Migrates and syncs the configured databases, and creates the logins and the distributed table `orders`."""
        await self.relay("migrate")
        await self.psql(snippet(PAGE, "sql logins"))
        await self.relay("sync")
        await self.psql(_ORDERS)

    async def install_on_every_node(self, url: str = "https://billing.example/") -> None:
        """Takes the page's steps."""
        self.configure(url)
        await self.install()
        await self.psql(snippet(PAGE, "sql table"))

    async def findings(self, *, code: int | None = 0) -> list[tuple[str, str]]:
        """The level and sentence of all that `relay check` says about Citus."""
        lines = [json.loads(line) for line in (await self.relay("check", "--json", code=code)).output.splitlines()]
        return [(each["level"], each["sentence"]) for each in lines if each.get("subject") == "citus"]

    async def group_of(self, customer: int) -> int:
        """The worker that has a customer's shard."""
        [(group,)] = await self.run(_GROUP, [customer])
        return int(group)

    async def jobs(self) -> list[int]:
        """The number of jobs in each node's outbox."""
        return [(await self.run("SELECT count(*) FROM outbox.job", group=group))[0][0] for group in range(3)]


async def update_orders(connection: psycopg.AsyncConnection, *customers: int) -> None:
    """Gives each customer's order its next version, with a job that has this version, in one transaction."""
    async with connection.transaction():
        for customer in sorted(customers):
            update = "UPDATE orders SET version = version + 1 WHERE customer_id = %s AND id = 42 RETURNING version"
            [(version,)] = await (await connection.execute(update, [customer])).fetchall()
            await connection.execute(
                "INSERT INTO new_job (customer_id, topic, entity_key, payload) VALUES (%s, 'order.changed', %s, %s)",
                [customer, f"{customer}/order-42", json.dumps({"customer": customer, "version": version})],
            )
