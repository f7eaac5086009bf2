"""The `body` of an entry of `requests`, whose values may be secrets."""

import re
from dataclasses import dataclass

from relay.config.errors import KeyPath
from relay.config.secrets import Secret
from relay.model.body import BodySecret, BodyTemplate
from relay.rules.requests.body_syntax import is_one_field, parse_body

_PASTED_JSON = re.compile(r'\s*\{+\s*"')
_NO_TEXT = (
    "is a string, so it would be sent as one quoted JSON string; write the JSON as a mapping or a list (without "
    'quotes, | or >), or use exactly one field, as in "{$.row}"'
)


@dataclass(frozen=True, slots=True)
class ConfiguredBody:
    """A body, and its secrets with their key paths in it. One that cannot be read is empty in `parsed`."""

    parsed: BodyTemplate
    secrets: tuple[tuple[KeyPath, Secret], ...]


def read_body(written: object) -> ConfiguredBody:
    """Return the body; raises ValueError."""
    if written is None:
        raise ValueError("is empty; write the body, remove the key to send the payload, or set send_body to false")
    secrets: list[tuple[KeyPath, Secret]] = []

    def plain(value: object, path: KeyPath) -> object:
        match value:
            case Secret():
                secrets.append((path, value))
                return BodySecret(value.get_secret_value())
            case dict():
                return {key: plain(each, (*path, key)) for key, each in value.items()}
            case list():
                return [plain(each, (*path, index)) for index, each in enumerate(value)]
        return value

    if isinstance(written, str) and _PASTED_JSON.match(written):
        raise ValueError(_NO_TEXT)
    parsed = parse_body(plain(written, ()))
    if isinstance(written, str) and not is_one_field(parsed):
        raise ValueError(_NO_TEXT)
    return ConfiguredBody(parsed, tuple(secrets))
