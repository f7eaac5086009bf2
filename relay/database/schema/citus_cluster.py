"""Judges whether a configuration fits a cluster of Citus, with the outbox on its coordinator or on every node."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

from relay.text.escaping import printable_sql

COORDINATOR = 0
_PAGE = "docs/deploy/citus.md"

CheckResult = tuple[Literal["ok", "warning", "fault"], str]


@dataclass(frozen=True, slots=True)
class Node:
    """A primary node. `has_outbox` is None if it did not answer."""

    group: int
    address: str
    has_outbox: bool | None

    def __str__(self) -> str:
        return f"the coordinator at {self.address}" if self.group == COORDINATOR else f"the worker at {self.address}"


@dataclass(frozen=True, slots=True)
class JobWriter:
    """A table whose trigger inserts jobs on the nodes with these `groups`, or a delegated function that does."""

    kind: Literal["trigger", "disabled", "replicated", "delegated"]
    name: str
    groups: Sequence[int]


@dataclass(frozen=True, slots=True)
class Cluster:
    """The cluster as one node sees it. `endpoint_groups` are the groups of the workers whose outbox has endpoints."""

    version: str
    nodes: Sequence[Node]
    writers: Sequence[JobWriter]
    endpoint_groups: Collection[int] = ()


@dataclass(frozen=True, slots=True)
class ServedNodes:
    """The groups that the configuration's databases belong to. Unless `is_complete`, some database did not say."""

    groups: Collection[int]
    is_complete: bool
    is_single: bool
    notify: bool


def check_cluster(cluster: Cluster, served: ServedNodes) -> list[CheckResult]:
    """Return what is wrong, or else one verdict that names the arrangement."""
    tables = [each for each in cluster.writers if each.kind != "delegated"]
    workers = [each for each in cluster.nodes if each.group != COORDINATOR]
    everywhere = bool(tables) or any(each.has_outbox or each.group in served.groups for each in workers)
    found = [*_of_writers(cluster.writers), *(_of_every_node(cluster, served, tables) if everywhere else ())]
    where = "every node has an outbox" if everywhere else "the outbox is on the coordinator"
    return found or [("ok", f"{where}, with Citus {cluster.version}")]


def _of_writers(writers: Sequence[JobWriter]) -> Iterator[CheckResult]:
    for each in writers:
        if each.kind == "disabled":
            advice = f"SET citus.enable_unsafe_triggers = on; ALTER TABLE {printable_sql(each.name)} ENABLE TRIGGER ALL"
            yield "fault", f"the trigger of {each.name} that inserts jobs does not fire: {advice}"
        elif each.kind == "replicated":
            advice = "distribute the table with citus.shard_replication_factor = 1"
            yield "fault", f"each copy of a shard of {each.name} inserts the job, so it is sent repeatedly: {advice}"
        elif each.kind == "delegated":
            cause = f"Citus runs {each.name} on a worker or on the coordinator, depending on the call"
            yield "warning", f"{cause}, so its jobs can be delivered out of order: insert them as described in {_PAGE}"


def _of_every_node(cluster: Cluster, served: ServedNodes, tables: Sequence[JobWriter]) -> Iterator[CheckResult]:
    if not tables:
        advice = f"create one as described in {_PAGE}; this requires citus.enable_unsafe_triggers"
        yield "warning", f"no trigger of a distributed table inserts jobs on the workers: {advice}"
    elif served.notify:
        cause = "a transaction that writes on two nodes fails while a replica is idle, since it cannot NOTIFY"
        yield "fault", f"{cause}: set replica.notify to false on all replicas"
    with_shards = {group for each in tables for group in each.groups}
    for node in cluster.nodes:
        if verdict := _of_node(node, served, has_shards=node.group in with_shards):
            yield verdict
        if node.group in cluster.endpoint_groups:
            advice = "keep endpoints and their jobs on the coordinator"
            yield "warning", f"{node} has endpoints, which stay behind when their tenant's shard moves: {advice}"


def _of_node(node: Node, served: ServedNodes, *, has_shards: bool) -> CheckResult | None:
    is_unserved = served.is_complete and node.group not in served.groups
    if node.has_outbox is False:
        advice = "add it to databases.listed, and run `relay migrate`" if is_unserved else "run `relay migrate`"
        if has_shards:
            return "fault", f"{node} has no outbox, so inserting a job for one of its shards fails: {advice}"
        if node.group != COORDINATOR:
            return "warning", f"{node} has no outbox: before it gets a shard, {advice}"
    elif is_unserved and (node.has_outbox or has_shards):
        # A relay for a single database may be one of several, each for its own node.
        sentence = f"{node} has an outbox that this relay does not serve: list every node in databases.listed"
        return "warning" if served.is_single else "fault", f"{sentence}, as described in {_PAGE}"
    elif node.has_outbox is None:
        return "warning", f"{node} is disabled or unreachable from the other nodes, so its outbox was not checked"
    return None
