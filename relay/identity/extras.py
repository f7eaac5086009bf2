"""Checks whether a cloud's SDK is installed. Each SDK is an optional dependency (extra) named after the cloud."""

import importlib.util

_MODULES = {"aws": "botocore", "google": "google.auth", "azure": "azure.identity"}


def missing_extra_error(cloud: str) -> str | None:
    """Returns an error message with install instructions if the cloud's SDK is missing. Does not import the SDK."""
    try:
        spec = importlib.util.find_spec(_MODULES[cloud])
    except ImportError:  # its parent package is missing too
        spec = None
    return None if spec else install_hint(cloud)


def install_hint(cloud: str) -> str:
    """Returns the message that explains how to install the cloud's SDK."""
    return f"the identity {cloud} needs an extra: run pip install '.[{cloud}]' in a clone of the relay"
