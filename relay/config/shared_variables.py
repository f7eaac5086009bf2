"""Handles an environment variable that both names a setting (RELAY_WEB_PORT) and is used in `{env: NAME}`.

Normally such a variable only supplies the value of the reference, and does not override the setting. In the old
releases listed in `released_keys`, it did both. For backward compatibility, a configuration that is valid in one of
those releases keeps the behavior of the earliest release that accepts it.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from relay.config.errors import KeyPath, format_key_path
from relay.config.released_keys import KEYS_BY_RELEASE
from relay.config.secrets import find_env_references
from relay.text.escaping import printable


def reference_only_variables(
    content: Mapping[str, Any], overrides: Mapping[KeyPath, str], values: Mapping[str, Any]
) -> set[str]:
    """Returns the RELAY_* variables that only supply `{env: NAME}` references, and must not override a setting.

    `content` is the parsed file. `overrides` maps key paths to the names of the RELAY_* variables that are set.
    `values` contains the values of those variables by section and key, and may also contain references.
    """
    references = [*find_env_references(content), *find_env_references(values)]
    referenced = {name for _, name in references}
    used = [*_keys(content), *(format_key_path(path) for path, name in overrides.items() if name not in referenced)]
    earliest = max((release for key in used if (release := _first_release_with(key)) is not None), default=0)
    reference_only = set()
    for path, name in overrides.items():
        reference_paths = [reference_path for reference_path, variable in references if variable == name]
        # There is no conflict if a setting references its own variable, as in `web.port: {env: RELAY_WEB_PORT}`.
        if not reference_paths or path in reference_paths:
            continue
        release = _first_release_with(format_key_path(path))
        # A variable that is referenced inside its own setting, for example as a list item, holds only part of the
        # value, so it must not replace the whole setting.
        if (
            release is None
            or release > earliest
            or any(reference_path[:2] == path for reference_path in reference_paths)
        ):
            reference_only.add(name)
    return reference_only


def shared_variable_warnings(
    content: Mapping[str, Any], overrides: Mapping[KeyPath, str], reference_only: set[str]
) -> Iterator[str]:
    """Yields a warning for each referenced variable whose effect differs between releases."""
    reference_paths = {name: reference_path for reference_path, name in find_env_references(content)}
    for path, name in overrides.items():
        reference_path = reference_paths.get(name, path)
        if reference_path[:2] == path or (
            _first_release_with(format_key_path(path)) == 0 and name not in reference_only
        ):
            continue
        effect = (
            f"does not set {format_key_path(path)}, because"
            if name in reference_only
            else f"sets {format_key_path(path)}, and"
        )
        yield printable(
            f"{name} {effect} {format_key_path(reference_path)} refers to it; "
            "use a different variable name in that reference"
        )


def _first_release_with(key: str) -> int | None:
    return next((release for release, added in enumerate(KEYS_BY_RELEASE) if key in added), None)


def _keys(content: Mapping[str, Any]) -> Iterator[str]:
    """Yields the file's sections and keys in the notation of `released_keys`."""
    for section, value in content.items():
        yield section
        if isinstance(value, dict):
            for mapping in value.values() if section == "destinations" else [value]:
                if isinstance(mapping, dict):
                    yield from (f"{section}.{key}" for key in mapping)
