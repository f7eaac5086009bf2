"""Runs tests in a loopback-only network namespace, because cloud SDKs try to contact a metadata server."""

import json
import os
import subprocess
import sys
from typing import NoReturn

_FOREIGN = ("AWS_", "AZURE_", "GOOGLE_", "GCE_", "CLOUDSDK_", "BOTO_", "IDENTITY_", "IMDS_", "MSI_")


def has_only_loopback() -> bool:
    """Whether loopback is the only interface that is up. A new namespace may also contain inactive tunnel devices."""
    up = subprocess.run(["ip", "-json", "link", "show", "up"], capture_output=True, check=True).stdout
    return [each["ifname"] for each in json.loads(up) if each] == ["lo"]


def reexec_offline() -> NoReturn:
    """Replaces this process with the same command in a new network namespace, which has only loopback."""
    # A non-root user needs a user namespace to create a network namespace.
    as_user = [] if os.geteuid() == 0 else ["--map-current-user", "--keep-caps"]
    with_loopback = ["sh", "-c", 'ip link set lo up && exec "$@"', "-"]
    os.execvp("unshare", ["unshare", "--net", *as_user, *with_loopback, sys.executable, *sys.orig_argv[1:]])  # noqa: S606


def cloud_and_proxy_variables() -> list[str]:
    """Returns the environment variables that could point a library at the developer's credentials or proxies."""
    return [name for name in os.environ if name.startswith(_FOREIGN) or name.lower().endswith("_proxy")]
