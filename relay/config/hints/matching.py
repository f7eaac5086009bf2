"""Finds the setting that an unknown key stands for. No hint is better than a wrong one, because users follow hints."""

import re
from collections.abc import Collection, Iterator

from relay.config.hints.synonyms import SYNONYMS, TOP_LEVEL
from relay.config.hints.tree import ANY, SettingPath
from relay.text.typos import normalize_name, suggest_name

_TIME_UNIT = re.compile(
    r"(?:[-_]|(?<=[a-z])(?=[A-Z]))(?i:s|ms|secs?|seconds?|millis|milliseconds|mins?|minutes?|h|hours?|days?)$"
)
_DESTINATION = ("destinations", ANY)
_DELIVERY_SECTIONS = {"defaults", "destinations", "endpoints"}


def suggest_setting(key: str, section: SettingPath, settings: Collection[SettingPath]) -> SettingPath | None:
    """Return the setting that `key` in `section` most likely stands for, or None if that is unclear."""
    return next((found[0] for found in _candidates(key, section, settings) if len(found) == 1), None)


def _candidates(key: str, section: SettingPath, settings: Collection[SettingPath]) -> Iterator[list[SettingPath]]:
    """Yield the matches of each rule, starting with the most reliable rule."""
    below = _below(section, settings)
    # A different style or unit, or a flattened path: `maxInFlight`, `deadline_ms`, `retry_max_attempts`.
    yield [path for path in below if _stem("_".join(path[len(section) :])) == _stem(key)]
    # The wrong section. A single word, such as `enabled`, is too vague to tell. Delivery settings are excluded because
    # moving one changes which jobs it affects.
    elsewhere = [path for path in settings if path[1:] == (key,)]
    if "_" in key and _DELIVERY_SECTIONS.isdisjoint(path[0] for path in (section, *elsewhere) if path):
        yield elsewhere
    yield _synonyms(key, section, settings)
    if typo := suggest_name(key, (path[-1] for path in below if path[:-1] == section)):
        yield [(*section, typo)]
    if section in {(), ("replica",)}:
        yield _synonyms(key, ("replica",), settings) + _synonyms(key, ("defaults",), settings)
        yield _named(key, _below(("defaults",), settings))
    # Wrong indentation.
    if section or "_" in key:
        yield _named(key, below)
    for depth in range(len(section) - 1, 0, -1):
        yield [path for path in settings if path == (*section[:depth], key)]
    if section in {(), ("defaults",)}:
        yield [path for path in settings if path == (*_DESTINATION, key)]


def _synonyms(key: str, section: SettingPath, settings: Collection[SettingPath]) -> list[SettingPath]:
    root = _DESTINATION if section[:2] == _DESTINATION else section[:1]
    table = SYNONYMS.get(root[0], {}) if root else TOP_LEVEL
    prefix = "".join(section[len(root) :])
    spellings = {start + end for start in ("", prefix) for end in (normalize_name(key), _stem(key))}
    paths = [
        (*root, *setting.split("."))
        for setting, synonyms in table.items()
        if not spellings.isdisjoint(map(normalize_name, synonyms.split()))
    ]
    return [path for path in _below(section, paths) if path in settings]


def _below(section: SettingPath, paths: Collection[SettingPath]) -> list[SettingPath]:
    return [path for path in paths if path[: len(section)] == section and path != section]


def _named(key: str, paths: Collection[SettingPath]) -> list[SettingPath]:
    # Entries of `signatures` have generic keys, such as `encoding`, that rarely refer to a signature elsewhere.
    return [path for path in paths if normalize_name(path[-1]) == normalize_name(key) and "signatures" not in path[:-1]]


def _stem(name: str) -> str:
    return normalize_name(_TIME_UNIT.sub("", name))
