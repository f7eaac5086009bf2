"""Decides what a variable means that the configuration refers to, and that also has the name of a setting's variable.

A setting does not take over such a variable. But the releases in `released_keys` used it for both purposes, so a
configuration that one of them accepted keeps the meaning that it had in the earliest of those.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from relay.config.errors import KeyPath, format_key_path
from relay.config.released_keys import KEYS_BY_RELEASE
from relay.config.secrets import find_env_references
from relay.text.escaping import printable


def reference_only_variables(
    content: Mapping[str, Any], setting: Mapping[KeyPath, str], values: Mapping[str, Any]
) -> set[str]:
    """Return the variables that are referred to, and that must not set the key whose name they have.

    `content` is the file, `setting` has each variable that is set by the path of its key, and `values` has their
    values by section and key. These may contain references too.
    """
    references = [*find_env_references(content), *find_env_references(values)]
    referred = {name for _, name in references}
    used = [*_keys(content), *(format_key_path(path) for path, name in setting.items() if name not in referred)]
    earliest = max((release for key in used if (release := _release_of(key)) is not None), default=0)
    found = set()
    for path, name in setting.items():
        places = [place for place, each in references if each == name]
        # `key: {env: ITS_OWN_VARIABLE}` asks for what the variable does anyway.
        if not places or path in places:
            continue
        release = _release_of(format_key_path(path))
        # A part of a key, such as an item of a list, is no value for the whole key.
        if release is None or release > earliest or any(place[:2] == path for place in places):
            found.add(name)
    return found


def shared_variable_warnings(
    content: Mapping[str, Any], setting: Mapping[KeyPath, str], withheld: set[str]
) -> Iterator[str]:
    """Yield a sentence for each variable whose meaning is not the same in all releases."""
    places = {name: place for place, name in find_env_references(content)}
    for path, name in setting.items():
        place = places.get(name, path)
        if place[:2] == path or (_release_of(format_key_path(path)) == 0 and name not in withheld):
            continue
        effect = (
            f"does not set {format_key_path(path)}, because"
            if name in withheld
            else f"sets {format_key_path(path)}, and"
        )
        yield printable(
            f"{name} {effect} {format_key_path(place)} refers to it; use a different variable name in that reference"
        )


def _release_of(key: str) -> int | None:
    return next((release for release, added in enumerate(KEYS_BY_RELEASE) if key in added), None)


def _keys(content: Mapping[str, Any]) -> Iterator[str]:
    """Yield the file's sections and keys, written as in `released_keys`."""
    for section, own in content.items():
        yield section
        if isinstance(own, dict):
            for mapping in own.values() if section == "destinations" else [own]:
                if isinstance(mapping, dict):
                    yield from (f"{section}.{key}" for key in mapping)
