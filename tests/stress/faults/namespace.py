"""Private network and mount namespaces, so that firewall rules and mounts do not affect the rest of the machine."""

import ctypes
import subprocess
from functools import cache

_NEW_MOUNTS, _NEW_NETWORK = 0x0002_0000, 0x4000_0000  # CLONE_NEWNS, CLONE_NEWNET of <sched.h>


@cache
def enter() -> None:
    """Permanently moves this process into new namespaces. Child processes and threads started later inherit them.

    Raises OSError unless the process runs as root and, in a container, has CAP_SYS_ADMIN.
    """
    if ctypes.CDLL(None, use_errno=True).unshare(_NEW_MOUNTS | _NEW_NETWORK) != 0:
        raise OSError(ctypes.get_errno(), "no namespaces of our own: be root, and in a container have CAP_SYS_ADMIN")
    run("mount", "--make-rprivate", "/")
    run("ip", "link", "set", "lo", "up", "mtu", "1500")


def run(*argv: str) -> None:
    """Runs a system command. Raises CalledProcessError if it fails."""
    subprocess.run(argv, check=True)
