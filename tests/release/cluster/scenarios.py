"""The sequences of steps in the cluster test. After each step, the release must serve the destination `billing`."""

from tests.release.cluster.helm_release import HelmRelease
from tests.release.cluster.steps import captures, databases, examples, failures, lifecycle, pods, portal


async def run_short(release: HelmRelease) -> None:
    """Tests one database with Helm 3 and two databases with Helm 4. Both run concurrently, which saves time."""
    if release.major == "3":
        await lifecycle.install(release)
        await _test_upgrade_and_roll_back(release)
        return
    release.values, [north, south] = await databases.prepare(release)
    release.traffic = north
    await lifecycle.install(release)
    async with south.flowing():
        await _test_upgrade_and_roll_back(release)
    assert south.completed("audit")
    databases.assert_isolated([north, south])


async def _test_upgrade_and_roll_back(release: HelmRelease) -> None:
    async with release.traffic.flowing():
        for step in (pods.find_bytecode, lifecycle.helm_test, lifecycle.add_destination, lifecycle.roll_back):
            await release.take(step)
        await release.take(captures.add_capture)


async def run_full(release: HelmRelease, commit: str) -> None:
    """Runs every step, starting from the chart and image of the released `commit`."""
    await lifecycle.install_released(release, commit)
    async with release.traffic.flowing():
        for step in (
            lifecycle.upgrade_from_release,
            pods.find_bytecode,
            lifecycle.helm_test,
            lifecycle.change_destination,
            pods.rotate_secret,
            pods.restart,
            pods.scale,
            pods.evict,
        ):
            await release.take(step)
        await release.take(pods.delete_by_force, may_repeat=True)
        for step in (
            lifecycle.add_destination,
            lifecycle.roll_back,
            failures.upgrade_without_a_secret,
            failures.upgrade_whose_pods_do_not_start,
            examples.dashboard_metrics_and_trace,
            examples.sidecar,
            databases.upgrade_with_an_unreachable_database,
            failures.uninstall_and_install_again,
            portal.portal_beside_the_replicas,  # last, since it leaves endpoints enabled in the database
        ):
            await release.take(step)
