"""Configuration: `load` builds one immutable tree of settings from `relay.yaml` and the environment.

Loading has these steps:

- The `yaml_*` modules parse the file.
- `environment` applies overrides from `RELAY_*` variables. `shared_variables` handles a variable that is both named
  after a setting and used in an `{env: NAME}` reference.
- `secrets` reads the variables and files that the configuration references.
- `offline` adapts loading to `relay check --offline`, which reads no secrets.
- `settings` validates each key, using `sections` and `value_types`, and `cross_checks` validates combinations of keys.
- `resolve` converts the settings to the `relay.model` objects that the rest of the relay uses.

After a reload, `changes` lists the changed keys. `warnings`, `invisible`, `yaml_ambiguities` and `library_files` detect
likely mistakes that pass validation.

Only this package reads environment variables, except for the variables of OpenTelemetry and shell completion.
"""

import functools
import os
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from relay.config import yaml_file
from relay.config.cross_checks import find_conflicts
from relay.config.environment import (
    FILE_VARIABLE,
    Environment,
    setting_variables,
    unknown_variable_errors,
)
from relay.config.errors import ConfigOrigin, KeyProblem, validation_problems
from relay.config.invisible import find_invisible_characters
from relay.config.library_files import database_file_errors
from relay.config.offline import is_undecided, public_variables
from relay.config.resolve import resolve_destination
from relay.config.secrets import ReferenceResolver, find_env_references
from relay.config.sections import Section
from relay.config.settings import Settings
from relay.config.shared_variables import reference_only_variables, variable_conflicts
from relay.config.warnings import warnings
from relay.errors import ConfigError
from relay.model.destination import Destination

__all__ = ["Settings", "database_file_errors", "is_color_disabled", "load", "refresh_secrets", "warnings"]

DEFAULT_FILE = Path("relay.yaml")
_KNOWN_KEYS = {*Settings.model_fields, *(key for section in Section.__subclasses__() for key in section.model_fields)}


def load(path: Path | None = None, environ: Mapping[str, str] | None = None, *, offline: bool = False) -> Settings:
    """Returns the settings in the file at `path`, overridden by `environ` (default: the process's environment).

    Without `path`, the file is RELAY_CONFIG, or `relay.yaml` if it exists. Raises ConfigError with one line per
    problem. Destination secrets are read here, but an unreadable secret is reported only by
    `Settings.resolved_destinations`, because commands that send no requests do not need it.

    With `offline`, the file must exist, no secret is read, and the settings are usable only for checks.
    """
    environ = os.environ if environ is None else environ
    file = path or Path(environ.get(FILE_VARIABLE) or DEFAULT_FILE)
    must_exist = offline or path is not None or bool(environ.get(FILE_VARIABLE))
    if not (must_exist or file.exists()):
        return _build_settings({}, ConfigOrigin(), environ)
    text = yaml_file.read_text(file)
    environ = public_variables(environ, Settings) if offline else environ
    invisible = tuple(f"{file}:{line}: {message}" for line, message in find_invisible_characters(text))
    try:
        if isinstance(parsed := _parse_cached(str(file), text), str):
            raise ConfigError(parsed)
        content, origin = parsed
        origin = replace(origin, text=text, warnings=(*invisible, *origin.warnings), is_offline=offline)
        return _build_settings(content, origin, environ)
    except ConfigError:
        if not invisible:
            raise
    # The invisible characters probably caused the other errors, whose line numbers would be misleading.
    raise ConfigError("\n".join(invisible))


def refresh_secrets(settings: Settings, destinations: Iterable[Destination]) -> tuple[Destination, ...]:
    """Returns `destinations` with their secrets reread, without rereading the configuration file.

    A destination is returned unchanged if one of its secrets is unusable. Raises ConfigError if a database secret
    cannot be read.
    """
    current = _build_settings(settings.origin.content, settings.origin, os.environ).destinations
    refreshed = []
    for destination in destinations:
        problems: list[KeyProblem] = []
        new = (
            resolve_destination(destination.name, current[destination.name], problems)
            if destination.name in current
            else destination
        )
        refreshed.append(destination if problems else replace(new, tls=destination.tls))
    return tuple(refreshed)


@functools.lru_cache(maxsize=1)
def _parse_cached(file: str, text: str) -> tuple[Mapping[str, Any], ConfigOrigin] | str:
    """Returns the parsed file, or the error message.

    Parsing a large file takes a second and slows deliveries. A replica loads the same text again whenever a secret is
    rotated, and every few seconds while the configuration is invalid.
    """
    try:
        return yaml_file.parse_mapping(file, text, _KNOWN_KEYS)
    except ConfigError as error:
        return str(error)


def _build_settings(content: Mapping[str, Any], origin: ConfigOrigin, environ: Mapping[str, str]) -> Settings:
    full_environment = Environment(Settings, environ)
    env_references = [*find_env_references(content), *find_env_references(full_environment())]
    reference_only = reference_only_variables(env_references, full_environment.overrides)
    environment = Environment(Settings, {name: value for name, value in environ.items() if name not in reference_only})
    references = ReferenceResolver(environ, offline=origin.is_offline)
    raw = references.resolve(environment.override(content))
    origin = replace(
        origin,
        content=content,
        variables=environment.overrides,
        secret_files=references.files,
        unread_secrets=frozenset(references.unread),
    )
    if problems := [*environment.problems(), *variable_conflicts(env_references, full_environment.overrides)]:
        raise origin.error(problems)
    referenced = references.variables | {name for _, name in find_env_references(content)}
    if errors := list(
        unknown_variable_errors(environ, {FILE_VARIABLE, *setting_variables(Settings), *referenced}, Settings)
    ):
        raise ConfigError("\n".join(errors))
    settings = _validate(raw, origin)
    return settings.skip_broken([*_check_database_secrets(settings), *find_conflicts(settings)])


def _validate(raw: dict[str, Any], origin: ConfigOrigin) -> Settings:
    problems = [problem for problem in _check_database_is_set(raw) if not is_undecided(problem, origin)]
    try:
        settings = Settings(**raw).set_origin(origin)
    except ValidationError as error:
        problems += validation_problems(error, Settings)
    if not problems:
        return settings
    invalid = {problem.destination for problem in problems}
    if None in invalid:
        raise origin.error(problems)
    valid = {name: section for name, section in raw["destinations"].items() if name not in invalid}
    return Settings(**{**raw, "destinations": valid}).set_origin(origin).skip_broken(problems)


def _check_database_is_set(raw: Mapping[str, Any]) -> list[KeyProblem]:
    database, databases = raw.get("database") or {}, raw.get("databases") or {}
    if (
        not (isinstance(database, dict) and isinstance(databases, dict))
        or database.get("dsn") is not None
        or any(databases.values())
    ):
        return []
    text = "not set: set RELAY_DATABASE_DSN, or set this key to a connection string, {env: NAME} or {file: PATH}"
    return [KeyProblem(("database", "dsn"), text)]


def _check_database_secrets(settings: Settings) -> list[KeyProblem]:
    secrets = {key: getattr(settings.database, key) for key in ("dsn", "listen_dsn", "password")}
    return [KeyProblem(("database", key), secret.error) for key, secret in secrets.items() if secret and secret.error]


def is_color_disabled() -> bool:
    """Whether NO_COLOR is set to a non-empty value (see no-color.org)."""
    return bool(os.environ.get("NO_COLOR"))
