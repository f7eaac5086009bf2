"""Parses the `body` template of a `requests` entry. Values in the template may be secrets."""

import re
from dataclasses import dataclass

from relay.config.errors import KeyPath
from relay.config.secrets import Secret
from relay.model.body import BodySecret, BodyTemplate
from relay.rules.requests.body_syntax import is_one_field, parse_body

_PASTED_JSON = re.compile(r'\s*\{+\s*"')
_STRING_BODY_ERROR = (
    "is a string, so it would be sent as one quoted JSON string; write the JSON as a mapping or a list (without "
    'quotes, | or >), or use exactly one field, as in "{$.row}"'
)


@dataclass(frozen=True, slots=True)
class ConfiguredBody:
    """A parsed request body template, and the key path of each secret in the template.

    In `parsed`, an unreadable secret is replaced by an empty string.
    """

    parsed: BodyTemplate
    secrets: tuple[tuple[KeyPath, Secret], ...]


def read_body(template: object) -> ConfiguredBody:
    """Parses the value of a `body` setting. Raises ValueError if the template is invalid."""
    if template is None:
        raise ValueError("is empty; write the body, remove the key to send the payload, or set send_body to false")
    secrets: list[tuple[KeyPath, Secret]] = []

    def convert_secrets(value: object, path: KeyPath) -> object:
        match value:
            case Secret():
                secrets.append((path, value))
                return BodySecret(value.get_secret_value())
            case dict():
                return {key: convert_secrets(item, (*path, key)) for key, item in value.items()}
            case list():
                return [convert_secrets(item, (*path, index)) for index, item in enumerate(value)]
        return value

    if isinstance(template, str) and _PASTED_JSON.match(template):
        raise ValueError(_STRING_BODY_ERROR)
    parsed = parse_body(convert_secrets(template, ()))
    if isinstance(template, str) and not is_one_field(parsed):
        raise ValueError(_STRING_BODY_ERROR)
    return ConfiguredBody(parsed, tuple(secrets))
