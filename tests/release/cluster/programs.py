"""The programs that the temporary cluster needs: Debian packages, and pinned conda-forge packages kept in .cache."""

from tests.release.cluster.cluster import UnavailableError
from tests.support import conda, external_tools

KUBERNETES = ("kubernetes-server==1.34.3", "kubernetes-client==1.34.3", "etcd==3.4.16")
HELMS = {"3": "kubernetes-helm==3.19.0", "4": "kubernetes-helm==4.2.0"}
#: Maps each required program to the Debian package that provides it.
DEBIAN = {
    "containerd": "containerd",
    "runc": "runc",
    "catatonit": "catatonit",
    "ip": "iproute2",
    "pgrep": "procps",
    "/usr/lib/cni/bridge": "containernetworking-plugins",
}


def require() -> None:
    """Raises UnavailableError unless the Debian packages are installed and the conda-forge packages are available."""
    if packages := [package for program, package in DEBIAN.items() if external_tools.find(program) is None]:
        raise UnavailableError(f"programs are missing; run: apt-get install {' '.join(packages)}")
    wanted = [KUBERNETES, *([helm] for helm in HELMS.values())]
    if not all(conda.is_available(*each) for each in wanted):
        raise UnavailableError(
            "micromamba is not on PATH; it installs Kubernetes and Helm from conda-forge. "
            "Install it, or name a cluster of kind or k3d with --kubeconfig=FILE"
        )
