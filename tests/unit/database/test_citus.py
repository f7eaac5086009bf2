"""The results that `relay check` reports for a Citus cluster."""

from dataclasses import replace

import pytest

from relay.database.schema.citus_cluster import Cluster, JobWriter, Node, ServedNodes, check_cluster

TABLE = JobWriter("trigger", "public.new_job", [1, 2])
ALL = ServedNodes({0, 1, 2}, is_complete=True, is_single=False, notify=False)
SINGLE = ServedNodes({0}, is_complete=True, is_single=True, notify=True)


def cluster(outboxes: str, writers: tuple[JobWriter, ...] = (TABLE,)) -> Cluster:
    """Builds a cluster with one node per character, the coordinator first.

    `y` means that the node has an outbox, `n` that it has no outbox, and `?` that this is unknown.
    """
    nodes = [Node(group, f"db-{group}:5432", {"y": True, "n": False}.get(has)) for group, has in enumerate(outboxes)]
    return Cluster("13.2.0", nodes, writers)


EVERYWHERE = cluster("yyy")


@pytest.mark.parametrize(
    ("found", "served", "level", "words"),
    [
        (cluster("ynn", writers=()), SINGLE, "ok", "the outbox is on the coordinator, with Citus 13.2.0"),
        (cluster("yn?", writers=()), SINGLE, "ok", "the outbox is on the coordinator"),
        (cluster("", writers=()), SINGLE, "ok", "the outbox is on the coordinator"),
        (EVERYWHERE, ALL, "ok", "every node has an outbox"),
        (cluster("nyy"), replace(ALL, groups={1, 2}), "ok", "every node has an outbox"),
        (EVERYWHERE, replace(ALL, groups={0, 1}, is_complete=False), "ok", "every node has an outbox"),
        (EVERYWHERE, replace(ALL, notify=True), "fault", "set replica.notify to false"),
        (cluster("yyy", writers=()), ALL, "warning", "citus.enable_unsafe_triggers"),
        (EVERYWHERE, replace(ALL, groups={0, 1}), "fault", "the worker at db-2:5432 has an outbox that this relay"),
        (EVERYWHERE, replace(ALL, groups={1, 2}), "fault", "the coordinator at db-0:5432 has an outbox that this"),
        (cluster("yy?"), replace(ALL, groups={0, 1}), "fault", "db-2:5432 has an outbox that this relay"),
        (EVERYWHERE, replace(ALL, groups={0, 1}, is_single=True), "warning", "that this relay does not serve"),
        (cluster("yyn"), ALL, "fault", "for one of its shards fails: run `relay migrate`"),
        (cluster("yyn"), replace(ALL, groups={0, 1}), "fault", "fails: add it to databases.listed"),
        (cluster("yyyn"), ALL, "warning", "db-3:5432 has no outbox: before it gets a shard"),
        (cluster("yy?"), ALL, "warning", "db-2:5432 is disabled or unreachable"),
        (replace(EVERYWHERE, endpoint_groups={1}), ALL, "warning", "db-1:5432 has endpoints"),
        (replace(EVERYWHERE, writers=[replace(TABLE, kind="disabled")]), ALL, "fault", "does not fire"),
        (replace(EVERYWHERE, writers=[replace(TABLE, kind="replicated")]), ALL, "fault", "sent repeatedly"),
        (cluster("yn", writers=(JobWriter("delegated", "pay", []),)), SINGLE, "warning", "Citus runs pay on"),
    ],
)
def test_each_citus_cluster_setup_produces_exactly_one_check_result(
    found: Cluster, served: ServedNodes, level: str, words: str
) -> None:
    [finding] = check_cluster(found, served)
    assert finding[0] == level
    assert words in finding[1]
