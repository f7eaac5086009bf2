"""Whether the library of a cloud is installed. The extra has the name of the cloud."""

import importlib.util

_MODULES = {"aws": "botocore", "google": "google.auth", "azure": "azure.identity"}


def missing_extra_error(cloud: str) -> str | None:
    """Returns the cause and the remedy if the library is missing. Does not import it."""
    try:
        found = importlib.util.find_spec(_MODULES[cloud])
    except ImportError:  # its parent package is missing too
        found = None
    return None if found else install_hint(cloud)


def install_hint(cloud: str) -> str:
    """Returns the sentence for a missing extra."""
    return f"the identity {cloud} needs an extra: run pip install '.[{cloud}]' in a clone of the relay"
