"""Two PostgreSQL servers managed by Patroni, with etcd, as managed platforms run them."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psycopg

from relay.local.sandbox import NOBODY, Sandbox, is_root
from tests.support.ports import free_port
from tests.support.waiting import eventually_sync

BINARIES = Path("/usr/lib/postgresql/15/bin")
# The minimum that Patroni accepts. A killed leader is replaced when its key in etcd expires.
TTL_S = 20


@dataclass
class Node:
    """One server and the Patroni that manages it."""

    name: str
    port: int
    api_port: int
    process: subprocess.Popen[bytes]
    data: Path

    def kill(self) -> None:
        """Kills Patroni and PostgreSQL immediately, to simulate a power failure."""
        server = int((self.data / "postmaster.pid").read_text().splitlines()[0])
        self.process.kill()
        os.kill(server, signal.SIGQUIT)


@dataclass
class Cluster:
    """Both nodes, and the DSN that finds the primary."""

    nodes: list[Node]
    settings: Path

    def dsn(self, database: str = "postgres") -> str:
        """Returns a DSN for `database` that connects to whichever node is the primary."""
        hosts = ",".join(f"127.0.0.1:{node.port}" for node in self.nodes)
        return f"postgresql://postgres@{hosts}/{database}?target_session_attrs=read-write"

    def leader(self) -> Node:
        """The node that accepts writes."""
        with psycopg.connect(self.dsn()) as connection:
            port = connection.info.port
        return next(node for node in self.nodes if node.port == port)

    def roles(self) -> dict[str, str]:
        """Returns each node's role as reported by Patroni."""
        members = json.loads(self._patronictl("list", "--format", "json") or "[]")
        return {member["Member"]: member["Role"] for member in members}

    def switch_over(self) -> None:
        """Performs a planned switchover, as during a maintenance window."""
        leader = self.leader().name
        [candidate] = self.roles().keys() - {leader}
        self._patronictl("switchover", "--force", "--master", leader, "--candidate", candidate)

    def wait(self) -> None:
        """Waits until the standby is synchronous, because until then a failover can lose acknowledged commits."""

        def follows() -> bool:
            assert [node.process.poll() for node in self.nodes] == [None, None]
            return sorted(self.roles().values()) == ["Leader", "Sync Standby"]

        eventually_sync(follows, "a synchronous standby", within_s=300, every_s=0.2)

    def _patronictl(self, *arguments: str) -> str:
        command = ["patronictl", "-c", str(self.settings), *arguments]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout


@contextmanager
def patroni() -> Iterator[Cluster]:
    """Starts a cluster with a primary and a synchronous standby."""
    with Sandbox() as sandbox:
        folder = sandbox.path / "cluster"
        folder.mkdir()
        if is_root():
            os.chown(folder, NOBODY, NOBODY)
        etcd, peers = free_port(), free_port()
        client = f"http://127.0.0.1:{etcd}"
        sandbox.start(
            ["etcd", "--data-dir", str(folder / "etcd"), "--listen-client-urls", client, "--advertise-client-urls",
             client, "--listen-peer-urls", f"http://127.0.0.1:{peers}", "--unsafe-no-fsync"],
            log=sandbox.path / "etcd.log", as_nobody=True,
        )  # fmt: skip
        nodes = [_start(sandbox, folder, name, etcd) for name in ("one", "two")]
        cluster = Cluster(nodes, folder / "one.json")
        cluster.wait()
        yield cluster


def _start(sandbox: Sandbox, folder: Path, name: str, etcd: int) -> Node:
    port, api_port = free_port(), free_port()
    data = folder / name
    settings = {
        "scope": "outbox",
        "name": name,
        "restapi": {"listen": f"127.0.0.1:{api_port}", "connect_address": f"127.0.0.1:{api_port}"},
        "etcd3": {"host": f"127.0.0.1:{etcd}"},
        "bootstrap": {
            "dcs": {
                "ttl": TTL_S, "loop_wait": 1, "retry_timeout": 3, "synchronous_mode": True,
                "postgresql": {"parameters": {"max_connections": 100}},
            },
            "initdb": [{"encoding": "UTF8"}, {"locale": "C"}],
        },
        "postgresql": {
            "listen": f"127.0.0.1:{port}",
            "connect_address": f"127.0.0.1:{port}",
            "data_dir": str(data),
            "bin_dir": str(BINARIES),
            "pgpass": str(folder / f"{name}.pgpass"),
            "parameters": {"unix_socket_directories": str(folder)},
            "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust",
                       "local all all trust"],
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "standby"}},
        },
    }  # fmt: skip
    file = folder / f"{name}.json"
    file.write_text(json.dumps(settings))  # JSON is YAML too
    process = sandbox.start(
        ["patroni", str(file)], log=sandbox.path / f"{name}.log", as_nobody=True, stop_signal=signal.SIGTERM,
        env={"PATH": os.environ["PATH"], "HOME": str(folder), "LC_ALL": "C.UTF-8"},
    )  # fmt: skip
    return Node(name, port, api_port, process, data)
