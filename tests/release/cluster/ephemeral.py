"""A temporary single-node cluster in its own namespaces and cgroups, which stops with the process that started it.

The scripts in node/ are nested: cgroups.sh runs mounts.sh, which runs kubernetes.sh. When run as a program, this module
only checks whether the machine can run such a cluster.
"""

import ctypes
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from relay.local.sandbox import Sandbox, is_root, log_tail
from tests.release.cluster import images, programs
from tests.release.cluster.cluster import UNAVAILABLE, Cluster, UnavailableError
from tests.support.conda import install_from_conda
from tests.support.waiting import eventually_sync

NODE = Path(__file__).resolve().with_name("node")
ADDRESS = "10.244.0.1"
START_TIMEOUT_S = 300
_NETWORK = 0x4000_0000  # CLONE_NEWNET of <sched.h>


def require_machine() -> None:
    """Raises UnavailableError unless this machine can create the namespaces, cgroups and mounts of a cluster."""
    if not is_root():
        raise UnavailableError("a throw-away cluster needs root")
    programs.require()
    with Sandbox() as sandbox:
        log = sandbox.path / "log"
        child = sandbox.start(
            [*_isolation(sandbox, sandbox.path), "ls", str(NODE)], log=log, stop_signal=signal.SIGTERM
        )
        code = child.wait()
        sandbox.untrack(child)
        if code:
            raise UnavailableError(f"a throw-away cluster cannot be isolated here: {log_tail(log)}")


@contextmanager
def start_cluster() -> Iterator[Cluster]:
    """Starts a cluster, and yields it when it can run pods.

    The calling thread joins the cluster's network namespace until the context exits. Child processes and threads that
    it starts during that time stay in the namespace permanently.
    """
    with Path("/proc/thread-self/ns/net").open() as own, Sandbox() as sandbox:
        try:
            yield _start(sandbox)
        finally:
            _enter(own)
    left = [str(cgroup) for cgroup in _own_cgroups() if (cgroup / sandbox.path.name).exists()]
    assert not left, f"the cluster has left the cgroup {sandbox.path.name} in {left}"


def _start(sandbox: Sandbox) -> Cluster:
    kubernetes = install_from_conda(*programs.KUBERNETES)
    helms = {major: install_from_conda(helm) for major, helm in programs.HELMS.items()}
    folder = sandbox.path / "node"
    folder.mkdir(mode=0o700)
    argv = [*_isolation(sandbox, folder), str(NODE / "kubernetes.sh")]
    environment = {"PATH": f"{kubernetes}{os.pathsep}{os.environ['PATH']}"}
    node = sandbox.start(argv, log=folder / "node.log", env=environment, stop_signal=signal.SIGTERM)

    ctr = ["ctr", "--address", str(folder / "containerd.sock"), "--namespace", "k8s.io", "images", "import"]
    cluster = Cluster(folder / "admin.conf", kubernetes / "kubectl", helms, ADDRESS, ctr)
    _wait(node, folder, (folder / "kubelet.log").exists)
    _join_network(node)
    kubectl = [str(cluster.kubectl), f"--kubeconfig={cluster.kubeconfig}", f"--cache-dir={folder / 'kubectl'}"]
    for condition in ("wait --for=condition=Ready node/node --timeout=5s", "get serviceaccount/default"):
        asking = [*kubectl, *condition.split()]
        _wait(node, folder, lambda argv=asking: subprocess.run(argv, capture_output=True, check=False).returncode == 0)
    cluster.load(images.build_pause_image(folder))
    return cluster


def _own_cgroups() -> list[Path]:
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return [Path(f"/sys/fs/cgroup/{controllers}{path}") for _, controllers, path in lines]


def _isolation(sandbox: Sandbox, folder: Path) -> list[str]:
    return [str(NODE / "cgroups.sh"), sandbox.path.name, str(NODE / "mounts.sh"), str(folder)]


def _wait(node: subprocess.Popen[bytes], folder: Path, condition: Callable[[], bool]) -> None:
    def holds() -> bool:
        assert node.poll() is None, "the node has ended"
        return condition()

    try:
        eventually_sync(holds, within_s=START_TIMEOUT_S, every_s=0.5)
    except (AssertionError, TimeoutError) as error:
        logs = "\n".join(f"{log.name}: {log_tail(log)}" for log in sorted(folder.glob("*.log")))
        raise AssertionError(f"the cluster did not start:\n{logs}") from error


def _join_network(node: subprocess.Popen[bytes]) -> None:
    """Joins the node's network namespace, like `nsenter --net`, through unshare, the only child of cgroups.sh."""
    [unshare] = subprocess.run(["pgrep", "--parent", str(node.pid)], capture_output=True, check=True).stdout.split()
    with Path(f"/proc/{int(unshare)}/ns/net").open() as network:
        _enter(network)


def _enter(network: IO[str]) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(network.fileno(), _NETWORK) != 0:
        raise OSError(ctypes.get_errno(), f"cannot join the network {network.name}")


if __name__ == "__main__":
    try:
        require_machine()
    except UnavailableError as error:
        print(error, file=sys.stderr)
        sys.exit(UNAVAILABLE)
