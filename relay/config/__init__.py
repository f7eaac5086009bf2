"""The configuration: `load` makes one frozen tree of settings from `relay.yaml` and the environment.

The `yaml_` modules read the file, `environment` overrides its keys, `secrets` reads what it refers to,
`settings` validates the result with `sections` and `value_types`, `cross_checks` compares keys with each other, and
`resolve` makes the plain values that the rest of the relay uses. After a reload, `changes` lists what is different.
`warnings`, `invisible`, `yaml_ambiguities` and `library_files` find the likely mistakes that validation does not.
`shared_variables` keeps a setting from taking over a variable that the file refers to.

Only this package reads environment variables, except those of OpenTelemetry, and those that shell completion needs.
"""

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
    apply_chart_variables,
    setting_variables,
    unknown_variable_errors,
)
from relay.config.errors import ConfigOrigin, KeyProblem, validation_problems
from relay.config.invisible import find_invisible_characters
from relay.config.library_files import database_file_errors
from relay.config.resolve import resolve_destination
from relay.config.secrets import ReferenceResolver, find_env_references
from relay.config.sections import Section
from relay.config.settings import Settings
from relay.config.shared_variables import reference_only_variables, shared_variable_warnings
from relay.config.warnings import warnings
from relay.errors import ConfigError
from relay.model.destination import Destination

__all__ = ["Settings", "database_file_errors", "is_color_disabled", "load", "refresh_secrets", "warnings"]

DEFAULT_FILE = Path("relay.yaml")
_KNOWN_KEYS = {*Settings.model_fields, *(key for section in Section.__subclasses__() for key in section.model_fields)}


def load(path: Path | None = None, environ: Mapping[str, str] | None = None) -> Settings:
    """Return the settings in the file at `path`, overridden by `environ` (default: the process's environment).

    Without `path`, the file is RELAY_CONFIG, or `relay.yaml` if it exists. Raises ConfigError with one line for each
    problem. Secrets of destinations are read here, but a secret that cannot be read is reported only by
    `Settings.resolved_destinations`, since commands that send nothing do not need it.
    """
    environ = os.environ if environ is None else environ
    file = path or Path(environ.get(FILE_VARIABLE) or DEFAULT_FILE)
    must_exist = path is not None or bool(environ.get(FILE_VARIABLE))
    if not (must_exist or file.exists()):
        return _read({}, ConfigOrigin(), environ)
    text = yaml_file.read_text(file)
    invisible = tuple(f"{file}:{line}: {sentence}" for line, sentence in find_invisible_characters(text))
    try:
        content, origin = yaml_file.parse_mapping(str(file), text, _KNOWN_KEYS)
        return _read(content, replace(origin, text=text, warnings=(*invisible, *origin.warnings)), environ)
    except ConfigError:
        if not invisible:
            raise
    # The other errors most likely follow from these characters, and would point to the wrong lines.
    raise ConfigError("\n".join(invisible))


def refresh_secrets(settings: Settings, destinations: Iterable[Destination]) -> tuple[Destination, ...]:
    """Return the `destinations` of these settings with their secrets as they are now, whatever the file now contains.

    A destination stays as it is if one of its secrets cannot be used. Raises ConfigError if a secret of another section
    cannot be read.
    """
    current = _read(settings.origin.content, settings.origin, os.environ).destinations
    found = []
    for each in destinations:
        problems: list[KeyProblem] = []
        new = resolve_destination(each.name, current[each.name], problems) if each.name in current else each
        found.append(each if problems else replace(new, tls=each.tls))
    return tuple(found)


def _read(content: Mapping[str, Any], origin: ConfigOrigin, environ: Mapping[str, str]) -> Settings:
    environ = apply_chart_variables(environ)
    every = Environment(Settings, environ)
    withheld = reference_only_variables(content, every.overrides, every())
    environment = Environment(Settings, {name: value for name, value in environ.items() if name not in withheld})
    references = ReferenceResolver(environ)
    raw = references.resolve(environment.override(content))
    origin = replace(origin, content=content, variables=environment.overrides, secret_files=references.files)
    origin = replace(origin, warnings=(*origin.warnings, *shared_variable_warnings(content, every.overrides, withheld)))
    if problems := list(environment.problems()):
        raise origin.error(problems)
    referred = references.variables | {name for _, name in find_env_references(content)}
    if faults := list(
        unknown_variable_errors(environ, {FILE_VARIABLE, *setting_variables(Settings), *referred}, Settings)
    ):
        raise ConfigError("\n".join(faults))
    settings = _validated(raw, origin)
    return settings.skip_broken([*_unreadable(settings), *find_conflicts(settings)])


def _validated(raw: dict[str, Any], origin: ConfigOrigin) -> Settings:
    problems = _no_database(raw)
    try:
        settings = Settings(**raw).set_origin(origin)
    except ValidationError as error:
        problems += validation_problems(error, Settings)
    if not problems:
        return settings
    invalid = {problem.destination for problem in problems}
    if None in invalid:
        raise origin.error(problems)
    valid = {name: each for name, each in raw["destinations"].items() if name not in invalid}
    return Settings(**{**raw, "destinations": valid}).set_origin(origin).skip_broken(problems)


def _no_database(raw: Mapping[str, Any]) -> list[KeyProblem]:
    one, several = raw.get("database") or {}, raw.get("databases") or {}
    if not (isinstance(one, dict) and isinstance(several, dict)) or one.get("dsn") is not None or any(several.values()):
        return []
    text = "not set: set RELAY_DATABASE_DSN, or set this key to a connection string, {env: NAME} or {file: PATH}"
    return [KeyProblem(("database", "dsn"), text)]


def _unreadable(settings: Settings) -> list[KeyProblem]:
    secrets = {key: getattr(settings.database, key) for key in ("dsn", "listen_dsn", "password")}
    return [KeyProblem(("database", key), secret.error) for key, secret in secrets.items() if secret and secret.error]


def is_color_disabled() -> bool:
    """Whether the user set NO_COLOR to anything (no-color.org)."""
    return bool(os.environ.get("NO_COLOR"))
