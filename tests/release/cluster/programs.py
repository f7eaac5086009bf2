"""The programs of the throw-away cluster: some from Debian, and pinned ones from conda-forge, kept in .cache."""

import hashlib
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from tests.release.cluster.cluster import UnavailableError
from tests.support.pages import ROOT

CACHE = ROOT / ".cache/cluster"
KUBERNETES = ("kubernetes-server==1.34.3", "kubernetes-client==1.34.3", "etcd==3.4.16")
HELMS = {"3": "kubernetes-helm==3.19.0", "4": "kubernetes-helm==4.2.0"}
#: Debian's packages, by a program of each.
DEBIAN = {
    "containerd": "containerd",
    "runc": "runc",
    "catatonit": "catatonit",
    "ip": "iproute2",
    "pgrep": "procps",
    "/usr/lib/cni/bridge": "containernetworking-plugins",
}


def require() -> None:
    """Raises UnavailableError unless Debian's programs are installed, and the others are or can be."""
    if packages := [package for program, package in DEBIAN.items() if shutil.which(program) is None]:
        raise UnavailableError(f"programs are missing; run: apt-get install {' '.join(packages)}")
    wanted = [KUBERNETES, *([helm] for helm in HELMS.values())]
    if shutil.which("micromamba") is None and not all((_prefix(each) / ".ready").exists() for each in wanted):
        raise UnavailableError(
            "micromamba is not on PATH; it installs Kubernetes and Helm from conda-forge. "
            "Install it, or name a cluster of kind or k3d with KUBECONFIG=FILE"
        )


def from_conda_forge(*packages: str) -> Path:
    """Returns the folder with the programs of these packages, which are installed the first time."""
    prefix = _prefix(packages)
    if not (prefix / ".ready").exists():
        shutil.rmtree(prefix, ignore_errors=True)
        places = ["--root-prefix", str(CACHE / "micromamba"), "--prefix", str(prefix)]
        channel = ["--override-channels", "--channel", "conda-forge"]
        subprocess.run(["micromamba", "create", "--quiet", "--yes", *places, *channel, *packages], check=True)
        (prefix / ".ready").touch()
    return prefix / "bin"


def _prefix(packages: Sequence[str]) -> Path:
    return CACHE / hashlib.sha256(" ".join(packages).encode()).hexdigest()[:16]
