"""Finds the setting that an unknown key was meant to be. Users follow hints, so an ambiguous key gets no hint."""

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
    """Returns the setting that the unknown `key` in `section` most likely means, or None without a unique match."""
    return next((matches[0] for matches in _candidates(key, section, settings) if len(matches) == 1), None)


def _candidates(key: str, section: SettingPath, settings: Collection[SettingPath]) -> Iterator[list[SettingPath]]:
    """Yields a list of matching settings for each heuristic, starting with the most reliable heuristic."""
    below = _descendants(section, settings)
    # The key has a different naming style or unit, or is a flattened path: `maxInFlight`, `deadline_ms`,
    # `retry_max_attempts`.
    yield [path for path in below if _stem("_".join(path[len(section) :])) == _stem(key)]
    # The key is in the wrong section. Single words such as `enabled` are too ambiguous to match. Never suggest a move
    # into or out of a section with delivery settings, because that would change which jobs the setting affects.
    elsewhere = [path for path in settings if path[1:] == (key,)]
    if "_" in key and _DELIVERY_SECTIONS.isdisjoint(path[0] for path in (section, *elsewhere) if path):
        yield elsewhere
    yield _synonyms(key, section, settings)
    if typo := suggest_name(key, (path[-1] for path in below if path[:-1] == section)):
        yield [(*section, typo)]
    if section in {(), ("replica",)}:
        yield _synonyms(key, ("replica",), settings) + _synonyms(key, ("defaults",), settings)
        yield _with_name(key, _descendants(("defaults",), settings))
    # The key is indented at the wrong level.
    if section or "_" in key:
        yield _with_name(key, below)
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
    return [path for path in _descendants(section, paths) if path in settings]


def _descendants(section: SettingPath, paths: Collection[SettingPath]) -> list[SettingPath]:
    return [path for path in paths if path[: len(section)] == section and path != section]


def _with_name(key: str, paths: Collection[SettingPath]) -> list[SettingPath]:
    # Skip the keys of `signatures` entries. They have generic names, such as `encoding`, so a misplaced key with that
    # name is rarely about signatures.
    return [path for path in paths if normalize_name(path[-1]) == normalize_name(key) and "signatures" not in path[:-1]]


def _stem(name: str) -> str:
    return normalize_name(_TIME_UNIT.sub("", name))
