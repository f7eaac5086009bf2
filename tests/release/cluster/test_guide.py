"""Follows docs/deploy/kubernetes.md on a real Kubernetes cluster while a producer inserts jobs continuously.

Each Helm version gets its own namespace, PostgreSQL server and receiver, and the versions run concurrently. The short
run only installs, tests, upgrades and rolls back.
"""

import asyncio
import contextlib
import secrets
import traceback
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import pytest

from relay import __version__
from relay.local.postgres import unset_libpq_variables
from relay.local.sandbox import Sandbox
from tests.release.cluster import ephemeral, scenarios
from tests.release.cluster.cluster import Cluster, UnavailableError, from_kubeconfig
from tests.release.cluster.database import Database
from tests.release.cluster.helm_release import HelmRelease
from tests.release.cluster.images import build_with_buildah, build_with_docker
from tests.release.cluster.terminal import Terminal
from tests.release.cluster.traffic import respond_slowly
from tests.support import external_tools
from tests.support.markdown import ROOT
from tests.support.receiver import Receiver
from tests.support.releases import OLDER, install_release
from tests.support.scenario import Length

Scenario = Callable[[HelmRelease], Awaitable[None]]
#: The job counts for one Helm version, and its failure report, which is empty on success.
Result = tuple[Counter[str], str]
FIGURES = ("jobs", "lost", "inversions", "duplicates")


@pytest.fixture
def given_cluster(pytestconfig: pytest.Config) -> Cluster | None:
    """The cluster given by --kubeconfig, or None if the test should start a temporary cluster and this machine can."""
    if kubeconfig := pytestconfig.getoption("kubeconfig"):
        return from_kubeconfig(kubeconfig, pytestconfig.getoption("load"))
    try:
        ephemeral.require_machine()
    except UnavailableError as error:
        external_tools.skip_or_fail(str(error))
    return None


@pytest.mark.timeout(2 * 3600)
@pytest.mark.usefixtures("_signals_interrupt")
def test_each_step_of_the_guide_works_and_loses_no_job(
    given_cluster: Cluster | None, pytestconfig: pytest.Config, length: Length, report: Callable[[object], None]
) -> None:
    unset_libpq_variables()
    trees, scenario = {__version__: ROOT}, scenarios.run_short
    if not length.is_short:
        commit = list(OLDER)[-1]
        trees[commit], scenario = install_release(commit), partial(scenarios.run_full, commit=commit)
    with contextlib.ExitStack() as stack:
        sandbox = stack.enter_context(Sandbox())
        has_docker = given_cluster and not pytestconfig.getoption("load")
        build = partial(build_with_docker, sandbox.path) if has_docker else build_with_buildah
        images = [build(tree, tag) for tag, tree in trees.items()]
        cluster = given_cluster or stack.enter_context(ephemeral.start_cluster())
        report(f"Kubernetes {cluster.version()}")
        for image in images:
            cluster.load(image)
        databases = {major: Database(stack.enter_context(Sandbox()), cluster.address) for major in cluster.helms}

        async def with_each_helm() -> list[Result]:
            async with asyncio.TaskGroup() as group:
                each = partial(_follow, scenario, cluster, sandbox.path, clean=bool(given_cluster))
                tasks = [group.create_task(each(major, database)) for major, database in databases.items()]
            return [task.result() for task in tasks]

        # Use a separate event loop, because its worker threads stay in the temporary cluster's network namespace.
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            results = runner.run(with_each_helm())

    figures = sum((some for some, _ in results), Counter())
    report(", ".join(f"{name} {figures[name]}" for name in FIGURES))
    if failures := [failure for _, failure in results if failure]:
        pytest.fail("\n".join(failures), pytrace=False)
    assert (figures["lost"], figures["inversions"]) == (0, 0)


async def _follow(
    scenario: Scenario, cluster: Cluster, parent: Path, major: str, database: Database, *, clean: bool
) -> Result:
    """Runs the scenario with one Helm version in a new namespace. If `clean` is set, deletes the namespace after."""
    folder = parent / f"helm-{major}"
    folder.mkdir(mode=0o700)
    terminal = Terminal(cluster, major, folder, f"outbox-test-{secrets.token_hex(4)}")
    async with Receiver(respond_slowly, host=cluster.address) as receiver:
        release = HelmRelease(major, terminal, database, receiver)
        failure = ""
        try:
            await release.type("create namespace")
            await release.type("label namespace")
            await scenario(release)
        except Exception:  # noqa: BLE001 - let the other Helm version finish, and still report the counts
            error = traceback.format_exc()
            failure = f"Helm {major} has failed:\n{await release.describe()}\n{error}"
        finally:
            if clean:
                await terminal.run("kubectl delete namespace outbox --ignore-not-found")
    return sum((traffic.figures() for traffic in release.all_traffic), Counter()), failure
