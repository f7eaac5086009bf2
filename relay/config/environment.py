"""The `RELAY_*` environment variables, which override settings in the configuration file."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from pydantic import BaseModel
from pydantic.fields import FieldInfo
from pydantic_settings import BaseSettings, EnvSettingsSource

from relay.config.errors import KeyPath, KeyProblem
from relay.config.hints.messages import variable_hint
from relay.config.secrets import from_variable, is_utf8
from relay.config.yaml_file import MAX_DEPTH

PREFIX = "RELAY_"
FILE_VARIABLE = "RELAY_CONFIG"
SECRET_KEYS = {
    "dsn",
    "listen_dsn",
    "capture_dsn",
    "password",
    "proxy",
    "admin_token",
    "viewer_token",
    "endpoints_token",
    "wake_token",
}
# Kubernetes injects these variables into every pod for each Service in the namespace. For a Service named `relay`, they
# begin with RELAY_.
_SERVICE_LINK = re.compile(r"_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_\w+)?)$")
_SERVICE_URL = re.compile(r"(tcp|udp|sctp)://")


class Environment(EnvSettingsSource):
    """Reads the `RELAY_<SECTION>_<KEY>` variables. Lists and mappings are JSON, and an empty variable counts as unset.

    `overrides` maps the path of each overridden key to the name of its variable.
    """

    def __init__(self, tree: type[BaseSettings], environ: Mapping[str, str]) -> None:
        super().__init__(tree)
        names = {
            name: path
            for name, path in setting_variables(tree).items()
            if environ.get(name) and not _is_service_link(name, environ[name])
        }
        self.env_vars = {name.lower(): environ[name] for name in names}
        self.overrides = {path: name for name, path in names.items()}
        self._environ = environ

    def decode_complex_value(self, field_name: str, field: FieldInfo, value: Any) -> Any:
        """Decodes a JSON value. Invalid or too deeply nested JSON is returned as is, for the field to reject."""
        try:
            decoded = super().decode_complex_value(field_name, field, value)
        except ValueError, RecursionError:
            return value
        return decoded if is_within_depth(decoded, MAX_DEPTH) else value

    def override(self, content: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the file's `content` with the overrides applied. A variable replaces a key's entire value."""
        raw = dict(content)
        for section, values in self().items():
            file_values = raw.get(section) or {}
            if isinstance(file_values, dict):  # pydantic rejects other types later
                secrets = {
                    key: from_variable(self.overrides[section, key], self._environ)
                    for key in values.keys() & SECRET_KEYS
                }
                raw[section] = {**file_values, **values, **secrets}
        return raw

    def problems(self) -> Iterator[KeyProblem]:
        """Yields a problem for each variable that is not UTF-8. Secrets are skipped: `from_variable` checks them."""
        for path, name in self.overrides.items():
            if not is_utf8(self._environ[name]) and path[-1] not in SECRET_KEYS:
                yield KeyProblem(path, "is not UTF-8 text")


def is_within_depth(value: object, levels: int) -> bool:
    """Whether `value` is nested less than `levels` deep."""
    items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return levels > 0 and all(is_within_depth(item, levels - 1) for item in items)


def setting_variables(tree: type[BaseModel]) -> dict[str, KeyPath]:
    """Maps the name of each supported variable to the path of the key that it sets. Destinations have no variables."""
    return {
        f"{PREFIX}{section}_{key}".upper(): (section, key)
        for section, field in tree.model_fields.items()
        if isinstance(field.annotation, type) and issubclass(field.annotation, BaseModel)
        for key in field.annotation.model_fields
    }


def unknown_variable_errors(environ: Mapping[str, str], names: set[str], tree: type[BaseModel]) -> Iterator[str]:
    """Yields an error message for each RELAY_* variable that is not in `names`."""
    for name, value in sorted(environ.items()):
        if not name.startswith(PREFIX) or name in names or _is_service_link(name, value):
            continue
        yield f"{name}: unknown variable; {variable_hint(name, PREFIX, names, tree)}"


def _is_service_link(name: str, value: str) -> bool:
    """Whether Kubernetes injected this variable for a Service. Its name can collide with a setting's variable."""
    return bool(_SERVICE_LINK.search(name) or (name.endswith("_PORT") and _SERVICE_URL.match(value)))
