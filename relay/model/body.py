"""The `body` of an entry of `requests`, as `relay.rules.requests.body_syntax` has read it."""

from dataclasses import dataclass, field
from typing import Any

from relay.model.filter import JsonPath

#: Paths as a tree: each name or index has the tree of those that follow it. Pydantic cannot read a recursive alias.
PathTree = dict[str | int, Any]


@dataclass(frozen=True, slots=True)
class BodyField:
    """A placeholder for a value of the job. `name` is as written; if it begins with `$`, the value is at `path`.

    `default` is JSON text. A field `in_string` stands between the quotes of a string, and any other for a whole value.
    """

    name: str
    path: JsonPath | None
    default: str | None
    in_string: bool


@dataclass(frozen=True, slots=True)
class BodySecret:
    """A text that is sent, but never shown."""

    text: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class BodyTemplate:
    """JSON in UTF-8, cut into `parts` at its fields and secrets. `text` is how it was written, without the secrets."""

    parts: tuple[bytes | BodyField | BodySecret, ...]
    text: str
    paths: PathTree = field(default_factory=dict, compare=False, repr=False)


#: The body of an entry with `send_body: false`.
NO_BODY = BodyTemplate((), "")
