"""The Kubernetes cluster under test, and how to connect to an existing cluster given by --kubeconfig."""

import json
import os
import shlex
import socket
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support import external_tools

#: Maps the prefix of a context name to the command that loads an image archive into that kind of cluster.
LOADERS = {"kind-": "kind load image-archive --name", "k3d-": "k3d image import --cluster"}
#: The exit code for UnavailableError. When the check in .ci/with exits with it, the nightly run skips the stage.
UNAVAILABLE = 77


class UnavailableError(Exception):
    """No cluster is available for testing. The message explains what is missing."""


@dataclass(frozen=True)
class Cluster:
    """A cluster. Its pods reach this machine at `address`, and `helms` maps Helm major versions to directories."""

    kubeconfig: Path
    kubectl: Path
    helms: Mapping[str, Path]
    address: str
    loader: Sequence[str]

    def load(self, archive: Path) -> None:
        """Loads an image archive into the nodes. This replaces `docker push`."""
        subprocess.run([*self.loader, str(archive)], stdout=subprocess.DEVNULL, check=True)

    def version(self) -> str:
        """The version of the API server."""
        return str(_ask(self.kubectl, self.kubeconfig, "get", "--raw", "/version")["gitVersion"]).removeprefix("v")


def from_kubeconfig(kubeconfig: Path, loader: str | None) -> Cluster:
    """Returns the cluster of the current context in `kubeconfig`, using the kubectl and Helm on PATH."""
    if not kubeconfig.is_file():
        raise UnavailableError(f"--kubeconfig must name one file, and {kubeconfig} is none")
    kubeconfig, kubectl, helm = kubeconfig.resolve(), _on_path("kubectl"), _on_path("helm")
    context = _ask(kubectl, kubeconfig, "config", "view", "--output=json").get("current-context", "")
    loading = shlex.split(loader) if loader else _loader(context)
    _on_path(loading[0])
    version = subprocess.run([helm, "version", "--short"], capture_output=True, text=True, check=True).stdout
    major, minor = version.removeprefix("v").split(".")[:2]
    if (int(major), int(minor)) < (3, 18):
        raise UnavailableError(f"Helm {major}.{minor} prints no logs of hooks, which the test reads; use 3.18 or newer")
    [node, *_] = _ask(kubectl, kubeconfig, "get", "nodes", "--output=json")["items"]
    address = next(each["address"] for each in node["status"]["addresses"] if each["type"] == "InternalIP")
    return Cluster(kubeconfig, kubectl, {major: helm.parent}, _address_towards(address), loading)


def _loader(context: str) -> list[str]:
    for prefix, command in LOADERS.items():
        if context.startswith(prefix):
            _on_path("docker")  # it builds the images
            return [*command.split(), context.removeprefix(prefix)]
    raise UnavailableError(
        f"the context {context!r} is neither kind's nor k3d's; "
        "name the command that loads an image file into its nodes with --load='...'"
    )


def _address_towards(node: str) -> str:
    """Returns this machine's address on a node's network. With kind and k3d, that is Docker's bridge address."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        # SO_DONTROUTE makes the kernel reject a node behind a router, so that test servers never listen on a routed
        # network.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_DONTROUTE, 1)
        try:
            # A UDP connect only selects a route and sends nothing, so it may skip the network guard, which patches the
            # `socket.socket` subclass.
            super(socket.socket, probe).connect((node, 9))
        except OSError:
            raise UnavailableError(
                f"the node {node} is on no IPv4 network of this machine, so its pods cannot reach the test's "
                "PostgreSQL and receiver; run kind or k3d on Linux, with a Docker that is not in a virtual machine"
            ) from None
        return str(probe.getsockname()[0])


def _on_path(program: str) -> Path:
    found = external_tools.find(program)
    if found is None:
        raise UnavailableError(f"{program} is not on PATH; with --kubeconfig, the programs on PATH are used")
    return Path(found).absolute()


def _ask(kubectl: Path, kubeconfig: Path, *arguments: str) -> Any:
    argv = [str(kubectl), f"--kubeconfig={kubeconfig}", f"--cache-dir={os.devnull}", *arguments]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    if done.returncode:
        raise UnavailableError(f"kubectl {' '.join(arguments)} failed with {kubeconfig}: {done.stderr.strip()}")
    return json.loads(done.stdout)
