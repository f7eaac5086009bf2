"""A cluster to test on, and how to take one that the user names."""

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

#: How a context's name begins, and the command that loads a file with an image into that cluster.
LOADERS = {"kind-": "kind load image-archive --name", "k3d-": "k3d image import --cluster"}
#: The exit code for UnavailableError, with which the check in .ci/with makes the nightly run skip the part.
UNAVAILABLE = 77


class UnavailableError(Exception):
    """There is no cluster to test on; the text says what is missing."""


@dataclass(frozen=True)
class Cluster:
    """`address` is the one at which pods reach this machine. `helms` has the folder of each Helm by its major."""

    kubeconfig: Path
    kubectl: Path
    helms: Mapping[str, Path]
    address: str
    loader: Sequence[str]

    def load(self, archive: Path) -> None:
        """Makes an image known to the nodes. This takes the place of `docker push`."""
        subprocess.run([*self.loader, str(archive)], stdout=subprocess.DEVNULL, check=True)

    def version(self) -> str:
        """The version of the API server."""
        return str(_ask(self.kubectl, self.kubeconfig, "get", "--raw", "/version")["gitVersion"]).removeprefix("v")


def from_kubeconfig(kubeconfig: Path, loader: str | None) -> Cluster:
    """The cluster of the current context of `kubeconfig`, with the kubectl and the Helm that are on PATH."""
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
    """This machine's address on the network of a node: with kind and k3d, that of Docker's bridge."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        # With this option the kernel refuses a node behind a router, so that no server listens on such a network.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_DONTROUTE, 1)
        try:
            # This selects a route and sends nothing, so it may pass by the network guard, which changes the subclass.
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
