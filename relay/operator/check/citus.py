"""Checks the clusters of Citus that the configured databases are nodes of. It says nothing about other databases."""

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
    """A configured database that is a node. `cluster` is the same for the nodes of one cluster."""

    section: DatabaseSection
    cluster: str
    group: int
    version: str
    has_endpoints: bool


class CitusChecker:
    """Collects the databases that are nodes, and compares each of their clusters with the configuration."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._clusters: dict[str, list[_Member]] = defaultdict(list)
        self._all_answered = True

    async def add(self, section: DatabaseSection) -> None:
        """Reads one database. The other checks report it if it does not answer."""
        try:
            if member := await _member(section):
                self._clusters[member.cluster].append(member)
        except DATABASE_ERRORS:
            raise_if_cancelled()
            self._all_answered = False

    async def results(self, *, is_complete: bool) -> list[CheckResult]:
        """Returns what each cluster shows. `has_all` says that every database of the configuration was added."""
        found = []
        for _, members in sorted(self._clusters.items()):
            served = ServedNodes(
                {each.group for each in members},
                is_complete=is_complete and self._all_answered,
                is_single=not self._settings.databases.is_present,
                notify=self._settings.replica.notify,
            )
            try:
                verdicts = check_cluster(await _cluster(members), served)
            except DATABASE_ERRORS as error:
                raise_if_cancelled()
                verdicts = [("warning", f"the nodes were not checked: {' '.join(str(error).split())}")]
            found += [CheckResult("citus", level, sentence) for level, sentence in verdicts]
        return found


async def _member(section: DatabaseSection) -> _Member | None:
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


async def _cluster(members: list[_Member]) -> Cluster:
    """Asks one node about the whole cluster: the coordinator, if it is among the members."""
    asked = min(members, key=lambda each: each.group)
    timeout = f"{round(asked.section.connect_timeout_s * 1000)}ms"
    async with _open(asked.section) as database, database.transaction() as transaction:
        await transaction.fetch("citus_timeout", {"timeout": timeout})
        return Cluster(
            asked.version,
            [row.into(Node) for row in await transaction.fetch("citus_nodes", {})],
            [row.into(JobWriter) for row in await transaction.fetch("citus_writers", {})],
            {each.group for each in members if each.has_endpoints and each.group != COORDINATOR},
        )


def _open(section: DatabaseSection) -> Database:
    return Database(
        section.current_dsn,
        name="relay check",
        pool_size=1,
        prepared_statements=False,
        connect_timeout_s=section.connect_timeout_s,
    )
