"""The libraries of the clouds look for a metadata address, so they run only where loopback is all there is."""

import json
import os
import subprocess

_FOREIGN = ("AWS_", "AZURE_", "GOOGLE_", "GCE_", "CLOUDSDK_", "BOTO_", "IDENTITY_", "IMDS_", "MSI_")


def has_only_loopback() -> bool:
    """Whether no other interface is up. A new namespace may have the kernel's tunnel devices too, which are down."""
    up = subprocess.run(["ip", "-json", "link", "show", "up"], capture_output=True, check=True).stdout
    return [each["ifname"] for each in json.loads(up) if each] == ["lo"]


def foreign_variables() -> list[str]:
    """The variables that could lead a library to the developer's own credentials or proxies."""
    return [name for name in os.environ if name.startswith(_FOREIGN) or name.lower().endswith("_proxy")]
