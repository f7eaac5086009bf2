"""Checks the Citus clusters that the configured databases belong to. Databases without Citus are ignored."""

from collections import defaultdict
from dataclasses import dataclass

from relay.config import Settings
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS, PRIVILEGE_ERRORS, SCHEMA_ERRORS, raise_if_cancelled
from relay.database.connection.pool import Database
from relay.database.schema.citus_cluster import COORDINATOR, Cluster, JobWriter, Node, ServedNodes, check_cluster
from relay.operator.check_result import CheckResult


@dataclass(frozen=True, slots=True)
class _Member:
    """A configured database that is a Citus node. All nodes of one cluster have the same `cluster` value."""

    section: DatabaseSection
    cluster: str
    group: int
    version: str
    has_endpoints: bool


class CitusChecker:
    """Groups the configured databases by Citus cluster, and checks each cluster against the configuration."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._clusters: dict[str, list[_Member]] = defaultdict(list)
        self._all_reachable = True

    async def add(self, section: DatabaseSection) -> None:
        """Records the database if it is a Citus node. Database errors are left for the other checks to report."""
        try:
            if member := await _load_member(section):
                self._clusters[member.cluster].append(member)
        except DATABASE_ERRORS:
            raise_if_cancelled()
            self._all_reachable = False

    async def results(self, *, is_complete: bool) -> list[CheckResult]:
        """Returns the check results of all clusters. Pass `is_complete=True` if every configured database was added."""
        results = []
        for _, members in sorted(self._clusters.items()):
            served = ServedNodes(
                {member.group for member in members},
                is_complete=is_complete and self._all_reachable,
                is_single=not self._settings.databases.is_present,
                notify=self._settings.replica.notify,
            )
            try:
                messages = check_cluster(await _load_cluster(members), served)
            except DATABASE_ERRORS as error:
                raise_if_cancelled()
                messages = [("warning", f"the nodes were not checked: {' '.join(str(error).split())}")]
            results += [CheckResult("citus", level, message) for level, message in messages]
        return results


async def _load_member(section: DatabaseSection) -> _Member | None:
    async with _open(section) as database:
        [[(is_citus,)]] = await database.transact(("is_citus", {}))
        if not is_citus:
            return None
        [[row]] = await database.transact(("citus_self", {}))
        try:
            [[(has_endpoints,)]] = await database.transact(("has_endpoints", {}))
        except (*SCHEMA_ERRORS, *PRIVILEGE_ERRORS):
            has_endpoints = False
        return row.into(_Member, section=section, has_endpoints=has_endpoints)


async def _load_cluster(members: list[_Member]) -> Cluster:
    """Reads the cluster's layout from one node, preferring the coordinator if it is among `members`."""
    node = min(members, key=lambda member: member.group)
    timeout = f"{round(node.section.connect_timeout_s * 1000)}ms"
    async with _open(node.section) as database, database.transaction() as transaction:
        await transaction.fetch("citus_timeout", {"timeout": timeout})
        return Cluster(
            node.version,
            [row.into(Node) for row in await transaction.fetch("citus_nodes", {})],
            [row.into(JobWriter) for row in await transaction.fetch("citus_writers", {})],
            {member.group for member in members if member.has_endpoints and member.group != COORDINATOR},
        )


def _open(section: DatabaseSection) -> Database:
    return Database(
        section.current_dsn,
        name="relay check",
        pool_size=1,
        prepared_statements=False,
        connect_timeout_s=section.connect_timeout_s,
    )
