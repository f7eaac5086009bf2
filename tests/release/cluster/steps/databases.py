"""Cluster test steps for one Helm release that serves two databases."""

import copy
from typing import Any

from tests.release.cluster import page
from tests.release.cluster.helm_release import HelmRelease
from tests.release.cluster.traffic import Traffic
from tests.support.markdown import snippet
from tests.support.ports import free_port

NAMES = ("north", "south")


async def prepare(it: HelmRelease) -> tuple[dict[str, Any], list[Traffic]]:
    """Creates the guide's databases and their Secrets. Returns their Helm values and one producer per database."""
    for name in NAMES:
        await it.query(f"CREATE DATABASE {name}")
        await it.query(f"GRANT CREATE ON DATABASE {name} TO outbox_owner")
    await it.terminal.run(it.addressed(snippet(page.PAGE, "secrets databases")))
    values = {key: copy.deepcopy(each) for key, each in it.values.items() if key != "database"}
    return values | page.values("values named", page.PAGE), [it.traffic_of(name) for name in NAMES]


def assert_isolated(traffic: list[Traffic]) -> None:
    """Asserts that no job arrived twice, and that every request had the right `Relay-Database` header."""
    for each in traffic:
        assert {arrival.headers["Relay-Database"] for arrival in each.arrivals()} == {each.name}
        assert each.duplicates() == 0


async def upgrade_with_an_unreachable_database(it: HelmRelease) -> None:
    """With an unreachable database, upgrading a second release in the namespace requires `skipUnreachable`."""
    values, traffic = await prepare(it)
    upgrade = "helm upgrade --install shards charts/relay --namespace outbox --values shards.yaml --wait"
    values |= {"fullnameOverride": "shards", "replicaCount": 1, "setup": {"backoffLimit": 0}}
    it.write("shards.yaml", values)
    await it.terminal.run(upgrade)

    async with traffic[0].flowing(), traffic[1].flowing():
        values["databases"]["named"]["west"] = {"dsn": f"host={it.database.host} port={free_port()} user=relay"}
        it.write("shards.yaml", values)
        assert "west" in await it.terminal.refused(upgrade)

        values["setup"]["skipUnreachable"] = True
        it.write("shards.yaml", values)
        output = await it.terminal.run(upgrade)
        assert "WARNING: the destinations could not be checked in west" in output, output
        await it.rolled_out("shards")
        for each in traffic:
            await each.caught_up()
    await it.terminal.run("helm uninstall shards --namespace outbox --wait")
    assert_isolated(traffic)
