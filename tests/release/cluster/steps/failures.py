"""Failing installs and upgrades. Afterward, every registered destination is served, or Helm has printed a warning."""

from tests.release.cluster.helm_release import UPGRADE, HelmRelease
from tests.release.cluster.terminal import until

#: A short timeout for a command that waits for a pod that cannot start.
IMPATIENT = " --timeout 10s"
KINDS = "all,configmaps,serviceaccounts,poddisruptionbudgets"


async def upgrade_without_a_secret(it: HelmRelease) -> None:
    """An upgrade with a missing Secret times out, and registers no destination when the Secret is created later."""
    before = await it.pod_names()
    secrets = [{"secretKeyRef": {"name": "relay-search", "key": "secret"}}]
    it.values["destinations"]["search"] = it.destination("search") | {"secrets": secrets}
    assert "UPGRADE FAILED" in await it.terminal.refused(it.documented(UPGRADE) + IMPATIENT)
    del it.values["destinations"]["search"]
    await it.kubectl(f"create secret generic relay-search --from-literal=secret={await it.signing_secret()}")
    await _gone(it, "jobs,pods", "app.kubernetes.io/instance=relay,app.kubernetes.io/component notin (replica, check)")
    assert await it.registered() == {"billing"}
    assert await it.pod_names() == before


async def upgrade_whose_pods_do_not_start(it: HelmRelease) -> None:
    """Helm warns about the unserved destination. The next upgrade delivers its jobs, even those from a rollback."""
    # The old pods reload the new configuration too, and would serve the destination if they had its Secret.
    await it.kubectl(f"create secret generic relay-audit --from-literal=secret={await it.signing_secret()}")
    secrets = [{"secretKeyRef": {"name": "relay-audit", "key": "secret"}}]
    it.values["destinations"]["audit"] = it.destination("audit") | {"secrets": secrets}
    nowhere = {"topologyKey": "example.com/none", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    it.values["topologySpreadConstraints"] = [nowhere]
    output = await it.terminal.run(it.documented(UPGRADE).replace(" --wait", ""))
    assert "WARNING: audit is registered, but no running replica serves it" in output, output
    await it.traffic.caught_up()

    del it.values["topologySpreadConstraints"]
    it.values["destinations"]["audit"]["topics"] = []
    await it.upgrade()
    routed = set(await it.query("SELECT idempotency_key FROM outbox.job WHERE destination = 'audit'"))
    await until(lambda: routed <= it.traffic.completed("audit"), "the delivery of the waiting jobs")

    # The second of the two upgrades that remove a destination.
    del it.values["destinations"]["audit"]
    it.values["sync"] = {"retire": ["audit"]}
    await it.upgrade()
    del it.values["sync"]
    assert await it.registered() == {"billing"}


async def uninstall_and_install_again(it: HelmRelease) -> None:
    """An uninstall leaves no resources, even after a failed install. Jobs wait until an install succeeds."""
    for words in ("helm uninstall", "delete job,pod", "delete configmap,serviceaccount"):
        await it.type(words)
    await _gone(it, KINDS, "app.kubernetes.io/instance=relay")

    await it.kubectl("delete secret relay-owner")
    await it.terminal.refused(it.documented(UPGRADE) + IMPATIENT)
    await it.type("helm uninstall")
    await _gone(it, KINDS, "app.kubernetes.io/instance=relay")

    await it.terminal.run(it.documented("create secret generic relay-owner").replace(":one@", ":wrong@"))
    output = await it.terminal.refused(it.documented(UPGRADE) + " --set setup.backoffLimit=0")
    assert "password authentication failed" in output, output

    await it.kubectl("delete secret relay-owner")
    await it.type("create secret generic relay-owner")
    await it.type(UPGRADE)
    await it.rolled_out()


async def _gone(it: HelmRelease, kinds: str, selector: str) -> None:
    async def none() -> bool:
        return not (await it.terminal.get(f"{kinds} --selector '{selector}'"))["items"]

    await until(none, f"{kinds} with {selector} to be gone")
