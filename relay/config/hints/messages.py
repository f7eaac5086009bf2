"""Builds hints for unknown keys and variables. A hint describes the suggested setting, so users can verify it."""

import functools
from collections.abc import Collection

from pydantic import BaseModel

from relay.config.hints.matching import suggest_setting
from relay.config.hints.tree import SettingPath, list_settings, setting_summary
from relay.text.typos import suggest_name


# Cached because YAML aliases can repeat the same mistake thousands of times.
@functools.lru_cache(maxsize=1024)
def unknown_key_message(key: str, section: SettingPath, tree: type[BaseModel]) -> str:
    """Returns the error message for an unknown key in `section`."""
    settings = list_settings(tree)
    if (path := suggest_setting(key, section, settings)) is None:
        return f"unknown key; the keys here are {', '.join(known[-1] for known in settings if known[:-1] == section)}"
    name = ".".join(path[len(section) :] if path[: len(section)] == section else path)
    if name == key:
        return f"unknown key; write it as nested keys: {': {'.join(key.split('.'))}: ...{'}' * key.count('.')}"
    problem = "unknown key here" if path[-1] == key else "unknown key"
    return f"{problem}; did you mean {name}? {_explanation(key, path, tree)}".strip()


def variable_hint(name: str, prefix: str, known: Collection[str], tree: type[BaseModel]) -> str:
    """Returns the hint for an unknown variable. `known` includes the variables that the configuration references."""
    typo = suggest_name(
        f"{prefix}CONFIG" if name.removeprefix(prefix) in {"CONFIG_FILE", "CONFIG_PATH"} else name, known
    )
    words = (typo or name).removeprefix(prefix).lower()
    first, _, rest = words.partition("_")
    settings = list_settings(tree)
    section = suggest_setting(first, (), [path for path in settings if len(path) == 1]) if rest else None
    path = suggest_setting(rest, section, settings) if section else suggest_setting(words, (), settings)
    variable = prefix + "_".join(path[:2]).upper() if path else None
    if typo and typo != variable:
        return f"did you mean {typo}?"
    if section == ("destinations",):
        return "configure destinations in the file, where {env: NAME} can reference a variable"
    if path is None or variable not in known:
        return "no setting has this name; unset it"
    hint = f"did you mean {variable}? {_explanation(name.lower(), path, tree)}".strip()
    if nested := ".".join(path[2:]):
        return f"{hint} Use a JSON object with the key {nested}, which replaces all of {'.'.join(path[:2])}."
    return hint


def _explanation(given: str, path: SettingPath, tree: type[BaseModel]) -> str:
    """Describes the setting, and warns if the user's value may need converting."""
    text, key = setting_summary(path, tree), path[-1]
    if key == "max_attempts":
        return f"{text} The first attempt counts, so 3 retries are 4 attempts."
    if key.endswith("_per_s"):
        return f"{text} Convert a limit per minute or hour first."
    if key.endswith("_s") and not given.endswith("_s"):
        return f"{text} Use seconds, or a duration such as 500ms or 7d."
    return text
