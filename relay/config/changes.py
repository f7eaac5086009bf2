"""Detects which settings changed in a configuration reload, and which of those changes need a restart."""

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

from relay.config import yaml_file
from relay.config.cross_checks import find_conflicts
from relay.config.errors import KeyPath, KeyProblem, format_key_path
from relay.config.resolve import SYNCED_KEYS, file_digest
from relay.config.secrets import Secret, from_file
from relay.config.settings import Settings
from relay.errors import ConfigError
from relay.model import destination as model

# A replica uses these sections only when it starts.
RESTART_SECTIONS = ("database", "endpoints", "portal", "replica", "tracing", "web")


@dataclass(frozen=True, slots=True)
class Configuration:
    """Settings with their resolved destinations."""

    settings: Settings
    destinations: tuple[model.Destination, ...]


def digest_files(files: Iterable[str]) -> bytes:
    """Returns a single digest of the names and contents of `files`. Modification times are ignored."""
    return hashlib.sha256(b"".join(file.encode() + file_digest(file) for file in sorted(files))).digest()


def is_current(configuration: Configuration) -> bool:
    """Whether the configuration, secret and TLS files are unchanged since loading. Much faster than a reload."""
    origin, tls = configuration.settings.origin, {item.tls for item in configuration.destinations}
    try:
        text = yaml_file.read_text(Path(origin.file)) if origin.file else ""
    except ConfigError:
        return False
    return (
        text == origin.text
        and all(from_file(file).get_secret_value() == secret for file, secret in origin.secret_files.items())
        and all(file_digest(getattr(item, key)) == digest for item in tls for key, digest in item.contents)
    )


def changed_keys(old: Configuration, new: Configuration) -> list[str]:
    """Returns the paths of all keys whose values differ, without the values.

    An added or removed destination is reported as a single path. An inherited key is reported once, under `defaults`.
    """
    before, after = dict(_comparable_values(old)), dict(_comparable_values(new))
    added_or_removed = {destination.name for destination in old.destinations} ^ {
        destination.name for destination in new.destinations
    }
    paths: set[KeyPath] = {("destinations", name) for name in added_or_removed}
    for path in {*before, *after}:
        if path[:2] not in paths and before.get(path) != after.get(path):
            paths.add(_defining_path(path, old.settings, new.settings))
    return sorted(map(format_key_path, paths))


def keys_needing_restart(running: Settings, wanted: Settings) -> list[str]:
    """Returns the paths of the changed keys that take effect only after a restart."""
    old, new = (Configuration(settings, ()) for settings in (running, wanted))
    changed = [path for path in changed_keys(old, new) if path.split(".", 1)[0] in RESTART_SECTIONS]
    return [path for path in changed if not _is_reread_on_connect(path, running, wanted)]


def merge_reloadable(wanted: Settings, running: Settings) -> Settings:
    """Returns the reloaded settings `wanted`, but keep the `running` values of the sections that need a restart.

    Raises ConfigError if the combination is invalid.
    """
    if wanted.databases.is_present != running.databases.is_present:
        change = "from database.dsn to databases" if wanted.databases.is_present else "from databases to database.dsn"
        text = f"the change {change} needs a restart; restart this replica, or undo the change"
        raise wanted.origin.error([KeyProblem((), text)])
    kept = {section: getattr(running, section) for section in RESTART_SECTIONS}
    if wanted.endpoints.is_present and running.endpoints.is_present:
        # A replica registers the configuration itself in any database that `relay sync` missed, using the reloaded
        # `registry.generation` (rollout number). The endpoint settings that it writes must be the reloaded ones too.
        synced = {key: getattr(wanted.endpoints, key) for key in SYNCED_KEYS}
        kept["endpoints"] = running.endpoints.model_copy(update=synced)
    settings = wanted.model_copy(update=kept)
    return settings.skip_broken(list(find_conflicts(settings)))


def _is_reread_on_connect(path: str, running: Settings, wanted: Settings) -> bool:
    """Whether `path` is a database secret whose file name is unchanged. Each new connection rereads such a file."""
    section, _, key = path.partition(".")
    before, after = (getattr(settings.database, key, None) for settings in (running, wanted))
    files = [value.file for value in (before, after) if section == "database" and isinstance(value, Secret)]
    return len(files) == 2 and files[0] is not None and files[0] == files[1]


def _defining_path(path: KeyPath, *settings: Settings) -> KeyPath:
    paths = [version.origin.defining_path(path) for version in settings]
    return path if path in paths else paths[-1]


def _comparable_values(configuration: Configuration) -> Iterator[tuple[KeyPath, object]]:
    yield from _flatten(configuration.settings.model_dump(exclude={"destinations"}), ())
    # Compare the budget as written, instead of the value from `model_dump`. Only an unset budget is lowered to fit the
    # memory limit, so setting the budget counts as a change even if the value equals the default.
    yield ("replica", "payload_budget_bytes"), configuration.settings.replica.explicit_payload_budget
    for destination in configuration.destinations:
        keys = {**asdict(destination), "headers": dict(destination.headers), "filter": destination.filter}
        keys["success_when"] = destination.success_when
        # These fields are derived from other settings, so they are not compared.
        del keys["redactions"], keys["auth"], keys["endpoint_context"], keys["early_off_by"]
        keys |= {f"{kind}_statuses": statuses for kind, statuses in keys.pop("statuses").items()}
        # Setting a retry delay turns `retry.early` off by default, so it is a change even if it equals the default
        # delay.
        retry = configuration.settings.destinations[destination.name].retry
        keys["retry"] |= {"early": retry.early} | {key: (keys["retry"][key], True) for key in retry.explicit_delay_keys}
        if destination.auth is not None and keys["headers"].get("Authorization") == "":
            del keys["headers"]["Authorization"]
        if isinstance(destination.auth, model.HttpxAuth):
            keys["httpx"] = destination.auth
        elif auth := configuration.settings.destinations[destination.name].auth:
            keys["auth"] = auth.model_dump()
        digests = dict(keys["tls"].pop("contents"))
        # New content in the same file counts as a change of the key that names the file.
        keys["tls"] = {key: (value, digests.get(key)) for key, value in keys["tls"].items()}
        yield from _flatten(keys, ("destinations", destination.name))


def _flatten(value: object, path: KeyPath) -> Iterator[tuple[KeyPath, object]]:
    if not isinstance(value, Mapping):
        yield path, value
        return
    for key, item in value.items():
        yield from _flatten(item, (*path, key))
