"""The `RELAY_` environment variables, which override the file."""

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
# Every release refuses a RELAY_ variable that it does not know, and the chart cannot tell the version of an image.
_CHART_VARIABLES = {"OUTBOX_RELAY_WAKE_URL": "RELAY_WEB_WAKE_URL"}
_SECRET_KEYS = {
    "dsn",
    "listen_dsn",
    "password",
    "proxy",
    "admin_token",
    "viewer_token",
    "endpoints_token",
    "wake_token",
}
# Kubernetes sets these in every pod for each Service of the namespace, and a Service may be named `relay`.
_SERVICE_LINK = re.compile(r"_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_\w+)?)$")
_SERVICE_URL = re.compile(r"(tcp|udp|sctp)://")


class Environment(EnvSettingsSource):
    """The variables `RELAY_<SECTION>_<KEY>`. Lists and mappings are JSON; an empty variable counts as not set.

    `overriding` has the name of each variable that sets a key, by the key's path.
    """

    def __init__(self, tree: type[BaseSettings], environ: Mapping[str, str]) -> None:
        super().__init__(tree)
        names = {
            name: path
            for name, path in setting_variables(tree).items()
            if environ.get(name) and not _service_link(name, environ[name])
        }
        self.env_vars = {name.lower(): environ[name] for name in names}
        self.overrides = {path: name for name, path in names.items()}
        self._environ = environ

    def decode_complex_value(self, field_name: str, field: FieldInfo, value: Any) -> Any:
        """Return the decoded JSON. Text that is not JSON is returned as is, so that the field's own rule refuses it."""
        try:
            decoded = super().decode_complex_value(field_name, field, value)
        except (ValueError, RecursionError):
            return value
        return decoded if _fits(decoded, MAX_DEPTH) else value

    def override(self, content: Mapping[str, Any]) -> dict[str, Any]:
        """Return `content` with the variables' values; each replaces the whole key that it names."""
        raw = dict(content)
        for section, values in self().items():
            own = raw.get(section) or {}
            if isinstance(own, dict):  # pydantic refuses anything else later
                secrets = {
                    key: from_variable(self.overrides[section, key], self._environ)
                    for key in values.keys() & _SECRET_KEYS
                }
                raw[section] = {**own, **values, **secrets}
        return raw

    def problems(self) -> Iterator[KeyProblem]:
        """Yield a problem for each variable that is not UTF-8; those of secrets are checked with the secrets."""
        for path, name in self.overrides.items():
            if not is_utf8(self._environ[name]) and path[-1] not in _SECRET_KEYS:
                yield KeyProblem(path, "is not UTF-8 text")


def apply_chart_variables(environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return `environ` with the chart's values under the names of their settings, unless these are set."""
    return {**{usual: environ[own] for own, usual in _CHART_VARIABLES.items() if own in environ}, **environ}


def _fits(value: object, levels: int) -> bool:
    """Whether `value` is nested less than `levels` deep."""
    items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return levels > 0 and all(_fits(item, levels - 1) for item in items)


def setting_variables(tree: type[BaseModel]) -> dict[str, KeyPath]:
    """Return the name of every variable with the path of the key that it sets. Destinations have no variables."""
    return {
        f"{PREFIX}{section}_{key}".upper(): (section, key)
        for section, field in tree.model_fields.items()
        if isinstance(field.annotation, type) and issubclass(field.annotation, BaseModel)
        for key in field.annotation.model_fields
    }


def unknown_variable_errors(environ: Mapping[str, str], names: set[str], tree: type[BaseModel]) -> Iterator[str]:
    """Yield a sentence for each RELAY_ variable that is not in `names`."""
    for name, value in sorted(environ.items()):
        if not name.startswith(PREFIX) or name in names or _service_link(name, value):
            continue
        yield f"{name}: unknown variable; {variable_hint(name, PREFIX, names, tree)}"


def _service_link(name: str, value: str) -> bool:
    """Whether Kubernetes set this variable for a Service, even if it has the name of a setting."""
    return bool(_SERVICE_LINK.search(name) or (name.endswith("_PORT") and _SERVICE_URL.match(value)))
