"""Request body templates: the `body` of a `requests` entry, as parsed by `relay.rules.requests.body_syntax`."""

from dataclasses import dataclass, field
from typing import Any

from relay.model.filter import JsonPath

#: A trie of JSON paths: maps each key or index to its subtree. The values are `Any` because Pydantic cannot handle a
#: recursive alias.
PathTree = dict[str | int, Any]


@dataclass(frozen=True, slots=True)
class BodyField:
    """A placeholder in a body template, which is replaced with a value from the job.

    `name` is the placeholder as written. A name that starts with `$` selects the payload value at `path`. `default` is
    JSON text. If `in_string` is true, the placeholder is inside a JSON string; otherwise it is a whole JSON value.
    """

    name: str
    path: JsonPath | None
    default: str | None
    in_string: bool


@dataclass(frozen=True, slots=True)
class BodySecret:
    """A secret in a body template. It is sent to the receiver but never displayed."""

    text: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class BodyTemplate:
    """A JSON body template, split into `parts`: UTF-8 literals, placeholders and secrets.

    `text` is the template as written, without the secret values.
    """

    parts: tuple[bytes | BodyField | BodySecret, ...]
    text: str
    paths: PathTree = field(default_factory=dict, compare=False, repr=False)


#: The empty template, used for a `requests` entry with `send_body: false`.
NO_BODY = BodyTemplate((), "")
