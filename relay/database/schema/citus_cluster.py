"""Checks a configuration against a Citus cluster that has an outbox on the coordinator only, or on every node."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

from relay.text.escaping import printable_sql

COORDINATOR = 0
_DOCS = "docs/deploy/citus.md"

CheckResult = tuple[Literal["ok", "warning", "fault"], str]


@dataclass(frozen=True, slots=True)
class Node:
    """A primary Citus node. `has_outbox` is None if the node did not respond."""

    group: int
    address: str
    has_outbox: bool | None

    def __str__(self) -> str:
        return f"the coordinator at {self.address}" if self.group == COORDINATOR else f"the worker at {self.address}"


@dataclass(frozen=True, slots=True)
class JobWriter:
    """A source of jobs: a distributed table whose trigger inserts jobs, or a function that Citus runs on workers.

    `groups` lists the Citus node groups that hold the table's shards.
    """

    kind: Literal["trigger", "disabled", "replicated", "delegated"]
    name: str
    groups: Sequence[int]


@dataclass(frozen=True, slots=True)
class Cluster:
    """A Citus cluster as seen from one node. `endpoint_groups` identifies the workers whose outbox has endpoints."""

    version: str
    nodes: Sequence[Node]
    writers: Sequence[JobWriter]
    endpoint_groups: Collection[int] = ()


@dataclass(frozen=True, slots=True)
class ServedNodes:
    """The Citus node groups that this relay serves. `is_complete` is false if some database's group is unknown."""

    groups: Collection[int]
    is_complete: bool
    is_single: bool
    notify: bool


def check_cluster(cluster: Cluster, served: ServedNodes) -> list[CheckResult]:
    """Returns the problems found, or a single "ok" result that describes where the outboxes are."""
    tables = [writer for writer in cluster.writers if writer.kind != "delegated"]
    workers = [node for node in cluster.nodes if node.group != COORDINATOR]
    on_every_node = bool(tables) or any(node.has_outbox or node.group in served.groups for node in workers)
    results = [*_check_writers(cluster.writers), *(_check_all_nodes(cluster, served, tables) if on_every_node else ())]
    where = "every node has an outbox" if on_every_node else "the outbox is on the coordinator"
    return results or [("ok", f"{where}, with Citus {cluster.version}")]


def _check_writers(writers: Sequence[JobWriter]) -> Iterator[CheckResult]:
    for writer in writers:
        if writer.kind == "disabled":
            advice = (
                f"SET citus.enable_unsafe_triggers = on; ALTER TABLE {printable_sql(writer.name)} ENABLE TRIGGER ALL"
            )
            yield "fault", f"the trigger of {writer.name} that inserts jobs does not fire: {advice}"
        elif writer.kind == "replicated":
            advice = "distribute the table with citus.shard_replication_factor = 1"
            yield "fault", f"each copy of a shard of {writer.name} inserts the job, so it is sent repeatedly: {advice}"
        elif writer.kind == "delegated":
            cause = f"Citus runs {writer.name} on a worker or on the coordinator, depending on the call"
            yield "warning", f"{cause}, so its jobs can be delivered out of order: insert them as described in {_DOCS}"


def _check_all_nodes(cluster: Cluster, served: ServedNodes, tables: Sequence[JobWriter]) -> Iterator[CheckResult]:
    if not tables:
        advice = f"create one as described in {_DOCS}; this requires citus.enable_unsafe_triggers"
        yield "warning", f"no trigger of a distributed table inserts jobs on the workers: {advice}"
    elif served.notify:
        cause = "a transaction that writes on two nodes fails while a replica is idle, since it cannot NOTIFY"
        yield "fault", f"{cause}: set replica.notify to false on all replicas"
    with_shards = {group for table in tables for group in table.groups}
    for node in cluster.nodes:
        if result := _check_node(node, served, has_shards=node.group in with_shards):
            yield result
        if node.group in cluster.endpoint_groups:
            advice = "keep endpoints and their jobs on the coordinator"
            yield "warning", f"{node} has endpoints, which stay behind when their tenant's shard moves: {advice}"


def _check_node(node: Node, served: ServedNodes, *, has_shards: bool) -> CheckResult | None:
    is_unserved = served.is_complete and node.group not in served.groups
    if node.has_outbox is False:
        advice = "add it to databases.listed, and run `relay migrate`" if is_unserved else "run `relay migrate`"
        if has_shards:
            return "fault", f"{node} has no outbox, so inserting a job for one of its shards fails: {advice}"
        if node.group != COORDINATOR:
            return "warning", f"{node} has no outbox: before it gets a shard, {advice}"
    elif is_unserved and (node.has_outbox or has_shards):
        # In single-database mode, this is only a warning, because each node may have a relay of its own.
        message = f"{node} has an outbox that this relay does not serve: list every node in databases.listed"
        return "warning" if served.is_single else "fault", f"{message}, as described in {_DOCS}"
    elif node.has_outbox is None:
        return "warning", f"{node} is disabled or unreachable from the other nodes, so its outbox was not checked"
    return None
