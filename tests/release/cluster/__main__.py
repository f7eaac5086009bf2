"""`make cluster`: follows docs/deploy/kubernetes.md on a real Kubernetes, under a steady producer.

Each Helm gets a namespace, a PostgreSQL and a receiver of its own, and all of them run at the same time.
"""

import argparse
import asyncio
import contextlib
import json
import os
import secrets
import signal
import sys
import traceback
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import pytest

from relay import __version__
from relay.local.postgres import unset_libpq_variables
from relay.local.sandbox import Sandbox
from tests.release.cluster import scenarios, throw_away
from tests.release.cluster.cluster import UNAVAILABLE, Cluster, UnavailableError, named
from tests.release.cluster.database import Database
from tests.release.cluster.images import with_buildah, with_docker
from tests.release.cluster.installation import Installation
from tests.release.cluster.terminal import Terminal
from tests.release.cluster.traffic import answer_slowly
from tests.support.pages import ROOT
from tests.support.receiver import Receiver
from tests.support.releases import OLDER, installed

Scenario = Callable[[Installation], Awaitable[None]]
FIGURES = ("jobs", "lost", "inversions", "duplicates")


def main() -> int:
    parser = argparse.ArgumentParser(prog="make cluster", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="only install, test, upgrade and roll back")
    parser.add_argument("--json", action="store_true", help="print the result as JSON in the last line")
    parser.add_argument("--kubeconfig", type=Path, help="use the current context of this file")
    parser.add_argument("--load", help="the command that loads an image file into the nodes of that cluster")
    arguments = parser.parse_args()
    unset_libpq_variables()
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: signal.raise_signal(signal.SIGINT))
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job inherits that it is ignored
    try:
        figures, version, passed = run(arguments)
    except (UnavailableError, pytest.skip.Exception) as error:
        print(f"make cluster: {error}", file=sys.stderr)
        return UNAVAILABLE
    except KeyboardInterrupt:
        print("make cluster: interrupted", file=sys.stderr)
        return 130
    result = {name: figures[name] for name in FIGURES} | {"kubernetes": version}
    print(json.dumps(result) if arguments.json else ", ".join(f"{name} {value}" for name, value in result.items()))
    return 0 if passed and not figures["lost"] and not figures["inversions"] else 1


def run(arguments: argparse.Namespace) -> tuple[Counter[str], str, bool]:
    """Returns the sums of the figures, the version of Kubernetes, and whether every step held."""
    cluster = named(arguments.kubeconfig, arguments.load) if arguments.kubeconfig else None
    if cluster is None:
        throw_away.require_machine()
        if "KUBECONFIG" in os.environ:
            print("KUBECONFIG of the environment is ignored; to use that cluster: make cluster KUBECONFIG=FILE")
    trees, scenario = {__version__: ROOT}, scenarios.quick
    if not arguments.quick:
        commit = list(OLDER)[-1]
        trees[commit], scenario = installed(commit), partial(scenarios.whole, commit=commit)
    with contextlib.ExitStack() as stack:
        sandbox = stack.enter_context(Sandbox())
        print("preparing the images", flush=True)
        build = partial(with_docker, sandbox.path) if cluster and not arguments.load else with_buildah
        images = [build(tree, tag) for tag, tree in trees.items()]
        cluster = cluster or stack.enter_context(throw_away.started())
        version = cluster.version()
        print(f"Kubernetes {version}; loading the images", flush=True)
        for image in images:
            cluster.load(image)
        databases = {major: Database(stack.enter_context(Sandbox()), cluster.address) for major in cluster.helms}

        async def with_each_helm() -> list[tuple[Counter[str], bool]]:
            async with asyncio.TaskGroup() as group:
                each = partial(follow, scenario, cluster, sandbox.path, clean=bool(arguments.kubeconfig))
                tasks = [group.create_task(each(major, database)) for major, database in databases.items()]
            return [task.result() for task in tasks]

        results = asyncio.run(with_each_helm())
    return sum((figures for figures, _ in results), Counter()), version, all(passed for _, passed in results)


async def follow(
    scenario: Scenario, cluster: Cluster, parent: Path, major: str, database: Database, *, clean: bool
) -> tuple[Counter[str], bool]:
    """Runs the scenario with one Helm in a new namespace, which `clean` deletes afterwards."""
    folder = parent / f"helm-{major}"
    folder.mkdir(mode=0o700)
    terminal = Terminal(cluster, major, folder, f"outbox-test-{secrets.token_hex(4)}")
    async with Receiver(answer_slowly, host=cluster.address) as receiver:
        installation = Installation(major, terminal, database, receiver)
        passed = False
        try:
            await installation.type("create namespace")
            await installation.type("label namespace")
            await scenario(installation)
            passed = True
        except Exception:  # noqa: BLE001 - the other Helm goes on, and the figures are printed all the same
            failure = traceback.format_exc()
            installation.say(f"FAILED\n{await installation.describe()}\n{failure}")
        finally:
            if clean:
                await terminal.run("kubectl delete namespace outbox --ignore-not-found")
    return sum((traffic.figures() for traffic in installation.all_traffic), Counter()), passed


if __name__ == "__main__":
    sys.exit(main())
