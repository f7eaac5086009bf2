"""What changed in a configuration that was read again, and which changes need a restart."""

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
NEED_RESTART = ("database", "endpoints", "portal", "replica", "tracing", "web")


@dataclass(frozen=True, slots=True)
class Configuration:
    """Settings with their resolved destinations."""

    settings: Settings
    destinations: tuple[model.Destination, ...]


def digest_files(files: Iterable[str]) -> bytes:
    """Return one digest of the names and contents of `files`; their modification times do not count."""
    return hashlib.sha256(b"".join(file.encode() + file_digest(file) for file in sorted(files))).digest()


def is_current(configuration: Configuration) -> bool:
    """Whether its files still contain what was read from them. That takes far less time than to load them again."""
    origin, tls = configuration.settings.origin, {each.tls for each in configuration.destinations}
    try:
        text = yaml_file.read_text(Path(origin.file)) if origin.file else ""
    except ConfigError:
        return False
    return (
        text == origin.text
        and all(from_file(file).get_secret_value() == secret for file, secret in origin.secret_files.items())
        and all(file_digest(getattr(each, key)) == before for each in tls for key, before in each.contents)
    )


def changed_keys(old: Configuration, new: Configuration) -> list[str]:
    """Return the paths of all keys whose values differ, without the values.

    A destination that was added or removed is one path. A key that destinations inherit is listed once, in `defaults`.
    """
    before, after = dict(_keys(old)), dict(_keys(new))
    names = {each.name for each in old.destinations} ^ {each.name for each in new.destinations}
    paths: set[KeyPath] = {("destinations", name) for name in names}
    for path in {*before, *after}:
        if path[:2] not in paths and before.get(path) != after.get(path):
            paths.add(_written(path, old.settings, new.settings))
    return sorted(map(format_key_path, paths))


def keys_needing_restart(running: Settings, wanted: Settings) -> list[str]:
    """Return the paths of the changed keys that take effect only after a restart."""
    old, new = (Configuration(each, ()) for each in (running, wanted))
    changed = [path for path in changed_keys(old, new) if path.split(".", 1)[0] in NEED_RESTART]
    return [path for path in changed if not _read_again(path, running, wanted)]


def merge_reloadable(wanted: Settings, running: Settings) -> Settings:
    """Return `wanted`, but with the sections of `running` that need a restart; raises ConfigError if they conflict."""
    if wanted.databases.is_present != running.databases.is_present:
        change = "from database.dsn to databases" if wanted.databases.is_present else "from databases to database.dsn"
        text = f"the change {change} needs a restart; restart this replica, or undo the change"
        raise wanted.origin.error([KeyProblem((), text)])
    kept = {section: getattr(running, section) for section in NEED_RESTART}
    if wanted.endpoints.is_present and running.endpoints.is_present:
        # A replica syncs a missed database to the reloaded `registry.generation`, which stands for these values too.
        synced = {key: getattr(wanted.endpoints, key) for key in SYNCED_KEYS}
        kept["endpoints"] = running.endpoints.model_copy(update=synced)
    settings = wanted.model_copy(update=kept)
    return settings.skip_broken(list(find_conflicts(settings)))


def _read_again(path: str, running: Settings, wanted: Settings) -> bool:
    """Whether a running replica reads this key again for each new connection to the database."""
    section, _, key = path.partition(".")
    before, after = (getattr(settings.database, key, None) for settings in (running, wanted))
    files = [each.file for each in (before, after) if section == "database" and isinstance(each, Secret)]
    return len(files) == 2 and files[0] is not None and files[0] == files[1]


def _written(path: KeyPath, *settings: Settings) -> KeyPath:
    places = [each.origin.defining_path(path) for each in settings]
    return path if path in places else places[-1]


def _keys(configuration: Configuration) -> Iterator[tuple[KeyPath, object]]:
    yield from _flat(configuration.settings.model_dump(exclude={"destinations"}), ())
    # Replaces the dumped value. Setting the default explicitly is a change, because it is then no longer lowered.
    yield ("replica", "payload_budget_bytes"), configuration.settings.replica.explicit_payload_budget
    for destination in configuration.destinations:
        keys = {**asdict(destination), "headers": dict(destination.headers), "filter": destination.filter}
        keys["success_when"] = destination.success_when
        # These follow from other keys.
        del keys["redactions"], keys["auth"], keys["endpoint_context"], keys["early_off_by"]
        keys |= {f"{kind}_statuses": each for kind, each in keys.pop("statuses").items()}
        # The default of `early` follows from whether a delay is set, even to its own default.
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
        yield from _flat(keys, ("destinations", destination.name))


def _flat(value: object, path: KeyPath) -> Iterator[tuple[KeyPath, object]]:
    if not isinstance(value, Mapping):
        yield path, value
        return
    for key, item in value.items():
        yield from _flat(item, (*path, key))
