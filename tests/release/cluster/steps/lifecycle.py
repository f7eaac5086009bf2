"""Cluster test steps that install, test, upgrade and roll back the release."""

import re

from tests.release.cluster.helm_release import UPGRADE, HelmRelease
from tests.release.cluster.terminal import until
from tests.support.markdown import ROOT
from tests.support.releases import RELEASES, install_release

SECRETS = ("relay-owner", "relay-database", "relay-billing")
CHECK = "-- relay check"
SCHEMA = "SELECT max(version) FROM outbox.migration"
WAITING = "SELECT idempotency_key FROM outbox.job WHERE destination = 'audit' AND status IN ('pending', 'blocked')"


async def install(it: HelmRelease) -> None:
    """Installs the release. The namespace enforces the "restricted" Pod Security Standard here and in later steps."""
    privileged = await it.terminal.refused("kubectl --namespace outbox run root --image=none --dry-run=server")
    assert 'violates PodSecurity "restricted' in privileged, privileged
    for name in SECRETS:
        await it.type(f"create secret generic {name}")
    await it.type(UPGRADE)
    await it.rolled_out()
    assert "billing" in await it.type("-- relay status")
    it.say("installed")


async def install_released(it: HelmRelease, commit: str) -> None:
    it.use_chart_of(install_release(commit))
    it.values["image"]["tag"] = commit
    await install(it)
    assert await it.query(SCHEMA) == [RELEASES[commit]]


async def upgrade_from_release(it: HelmRelease) -> None:
    """Migrates the schema while the earlier release's replicas run, then checks that a rollback still works."""
    newest = max(int(file.name[:4]) for file in (ROOT / "schema/migrations").glob("*.sql"))
    commit = it.values["image"].pop("tag")
    it.use_chart_of(ROOT)
    it.values["destinations"]["archive"] = it.destination("archive")
    await it.upgrade()
    assert await it.query(SCHEMA) == [newest]
    await it.traffic.caught_up()

    await it.type("helm rollback")
    await it.rolled_out()
    assert {pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in await it.pods()} == {commit}
    await it.traffic.caught_up()
    # The earlier revision does not serve the added destination, so `relay check` fails and suggests the fix.
    assert "relay sync --retire archive" in await it.terminal.refused(it.documented(CHECK))
    await it.terminal.run(it.documented("--retire audit").replace("audit", "archive"))
    assert await it.registered() == {"billing"}
    del it.values["destinations"]["archive"]
    await it.upgrade()


async def helm_test(it: HelmRelease) -> None:
    """Both `helm test` pods pass and print their logs."""
    before = _pings(it)
    output = await it.type("helm test")
    assert "notifications arrive" in output, output
    assert "was delivered to billing" in output, output
    assert _pings(it) == before + 1


async def change_destination(it: HelmRelease) -> None:
    it.values["destinations"]["billing"]["url"] += "?version=2"
    await it.upgrade()
    await it.traffic.caught_up()
    assert it.traffic.arrivals("billing")[-1].target == "/billing?version=2"


async def add_destination(it: HelmRelease) -> None:
    before = await it.pod_names()
    it.values["destinations"]["audit"] = it.destination("audit")
    output = await it.upgrade()
    # Helm prints the command that the operator would need if the rollout failed.
    assert "`relay sync --retire audit`" in output, output
    assert "every registered destination is served" in output, output
    assert not before & await it.pod_names()
    await until(lambda: it.traffic.completed("audit"), "jobs at the new destination")


async def roll_back(it: HelmRelease) -> None:
    """After a rollback, the added destination stays registered with its jobs. Helm prints the command to retire it."""
    del it.values["destinations"]["audit"]
    output = await it.type("helm rollback")
    advice = re.search(r"WARNING: audit is registered.*(kubectl .* --retire audit)", output)
    assert advice, output
    await it.rolled_out()
    await it.traffic.caught_up()
    assert "relay sync --retire audit" in await it.terminal.refused(it.documented(CHECK))

    await it.terminal.run(advice[1])
    assert await it.registered() == {"billing"}
    await it.type(CHECK)
    # The destination's jobs have no gaps: from the first to the last, each is either delivered or still waiting.
    waiting = await it.query(WAITING)
    assert waiting
    numbers = {int(key.rpartition("-")[2]) for key in (*waiting, *it.traffic.completed("audit"))}
    assert numbers == set(range(min(numbers), max(numbers) + 1))


def _pings(it: HelmRelease) -> int:
    return sum(each.headers["Relay-Topic"] == "relay.ping" for each in it.receiver.arrivals)
