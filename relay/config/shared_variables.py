"""Handles an environment variable that both names a setting (RELAY_WEB_PORT) and is used in `{env: NAME}`."""

from collections.abc import Iterator, Mapping, Sequence

from relay.config.errors import KeyPath, KeyProblem, format_key_path

#: The key path and variable name of each `{env: NAME}`.
References = Sequence[tuple[KeyPath, str]]


def variable_conflicts(references: References, overrides: Mapping[KeyPath, str]) -> Iterator[KeyProblem]:
    """Yields a problem for each reference to a variable that would also override an unrelated setting.

    `overrides` maps key paths to the names of the RELAY_* variables that are set. If a setting references its own
    variable, as in `web.port: {env: RELAY_WEB_PORT}`, the variable is meant for that setting, so there is no conflict.
    """
    own = {name for path, name in references if overrides.get(path[:2]) == name}
    settings = {name: path for path, name in overrides.items() if name not in own}
    for path, name in references:
        if name in settings:
            advice = "rename the variable, or copy it to another name if you want both"
            yield KeyProblem(path, f"refers to {name}, which also sets {format_key_path(settings[name])}; {advice}")


def reference_only_variables(references: References, overrides: Mapping[KeyPath, str]) -> set[str]:
    """Returns the variables that are referenced inside their own setting, for example as a list item.

    Such a variable contains only part of the value, so it must not replace the whole setting.
    """
    inside = {name for path, name in references if overrides.get(path[:2]) == name}
    return inside - {name for path, name in references if overrides.get(path) == name}
