"""Failing installs and upgrades. Afterward, every registered destination is served, or Helm has printed a warning."""

from tests.release.cluster.helm_release import UPGRADE, HelmRelease
from tests.release.cluster.terminal import until

#: A short timeout for a command that waits for a pod that cannot start.
IMPATIENT = " --timeout 10s"
KINDS = "all,configmaps,serviceaccounts,poddisruptionbudgets"


async def upgrade_without_a_secret(release: HelmRelease) -> None:
    """An upgrade with a missing Secret times out, and registers no destination when the Secret is created later."""
    before = await release.pod_names()
    secrets = [{"secretKeyRef": {"name": "relay-search", "key": "secret"}}]
    release.values["destinations"]["search"] = release.destination("search") | {"secrets": secrets}
    assert "UPGRADE FAILED" in await release.terminal.refused(release.documented(UPGRADE) + IMPATIENT)
    del release.values["destinations"]["search"]
    await release.kubectl(f"create secret generic relay-search --from-literal=secret={await release.signing_secret()}")
    await _gone(
        release, "jobs,pods", "app.kubernetes.io/instance=relay,app.kubernetes.io/component notin (replica, check)"
    )
    assert await release.registered() == {"billing"}
    assert await release.pod_names() == before


async def upgrade_whose_pods_do_not_start(release: HelmRelease) -> None:
    """Helm warns about the unserved destination. The next upgrade delivers its jobs, even those from a rollback."""
    # The old pods reload the new configuration too, and would serve the destination if they had its Secret.
    await release.kubectl(f"create secret generic relay-audit --from-literal=secret={await release.signing_secret()}")
    secrets = [{"secretKeyRef": {"name": "relay-audit", "key": "secret"}}]
    release.values["destinations"]["audit"] = release.destination("audit") | {"secrets": secrets}
    nowhere = {"topologyKey": "example.com/none", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    release.values["topologySpreadConstraints"] = [nowhere]
    output = await release.terminal.run(release.documented(UPGRADE).replace(" --wait", ""))
    assert "WARNING: audit is registered, but no running replica serves it" in output, output
    await release.traffic.caught_up()

    del release.values["topologySpreadConstraints"]
    release.values["destinations"]["audit"]["topics"] = []
    await release.upgrade()
    routed = set(await release.query("SELECT idempotency_key FROM outbox.job WHERE destination = 'audit'"))
    await until(lambda: routed <= release.traffic.completed("audit"), "the delivery of the waiting jobs")

    # The second of the two upgrades that remove a destination.
    del release.values["destinations"]["audit"]
    release.values["sync"] = {"retire": ["audit"]}
    await release.upgrade()
    del release.values["sync"]
    assert await release.registered() == {"billing"}


async def uninstall_and_install_again(release: HelmRelease) -> None:
    """An uninstall leaves no resources, even after a failed install. Jobs wait until an install succeeds."""
    for words in ("helm uninstall", "delete job,pod", "delete configmap,serviceaccount"):
        await release.type(words)
    await _gone(release, KINDS, "app.kubernetes.io/instance=relay")

    await release.kubectl("delete secret relay-owner")
    await release.terminal.refused(release.documented(UPGRADE) + IMPATIENT)
    await release.type("helm uninstall")
    await _gone(release, KINDS, "app.kubernetes.io/instance=relay")

    await release.terminal.run(release.documented("create secret generic relay-owner").replace(":one@", ":wrong@"))
    output = await release.terminal.refused(release.documented(UPGRADE) + " --set setup.backoffLimit=0")
    assert "password authentication failed" in output, output

    await release.kubectl("delete secret relay-owner")
    await release.type("create secret generic relay-owner")
    await release.type(UPGRADE)
    await release.rolled_out()


async def _gone(release: HelmRelease, kinds: str, selector: str) -> None:
    async def none() -> bool:
        return not (await release.terminal.get(f"{kinds} --selector '{selector}'"))["items"]

    await until(none, f"{kinds} with {selector} to be gone")
