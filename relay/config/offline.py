"""The rules for loading a file away from its deployment, as `relay check --offline` does.

No secret is read, and the deployment may set any secret through its RELAY_* variable.
"""

from collections.abc import Mapping

from pydantic import BaseModel

from relay.config.environment import SECRET_KEYS, setting_variables
from relay.config.errors import ConfigOrigin, KeyPath, KeyProblem
from relay.config.secrets import NOT_READ


def public_variables(environ: Mapping[str, str], tree: type[BaseModel]) -> dict[str, str]:
    """Returns the variables that override a setting which is not a secret."""
    paths = setting_variables(tree)
    return {name: environ[name] for name, path in paths.items() if path[-1] not in SECRET_KEYS and name in environ}


def is_undecided(problem: KeyProblem, origin: ConfigOrigin) -> bool:
    """Whether an offline load reports `problem` only because it does not know the deployment's secrets."""
    if not origin.is_offline:
        return False
    return problem.text.startswith(NOT_READ) or any(
        _is_secret_setting(path) and path not in origin.lines and path not in origin.variables
        for path in (problem.path, problem.other)
    )


def _is_secret_setting(path: KeyPath) -> bool:
    return path == ("endpoints", "keys") or (len(path) == 2 and path[0] != "destinations" and path[1] in SECRET_KEYS)
