"""Reads a request to the API for endpoints. Whatever is invalid raises InvalidFieldError."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any
from urllib.parse import unquote

from starlette.requests import Request

from relay.errors import InvalidFieldError
from relay.model.destination import Role
from relay.operator.endpoints.changes import Fields
from relay.text.json_text import Number, RepeatedKeys, read_json, write_json
from relay.text.times import parse_time

# For each type of a JSON schema, the types of Python's parser and the words for an error.
_TYPES: dict[str, tuple[tuple[type, ...], str]] = {
    "string": ((str,), "text"),
    "number": ((int, float, Number), "a number"),
    "boolean": ((bool,), "true or false"),
    "array": ((list,), "a list"),
    "object": ((dict, RepeatedKeys), "an object"),
    "null": ((type(None),), "null"),
}


@dataclass(frozen=True, slots=True)
class Call:
    """A request whose token was accepted. `given` has the fields of its body, or the parameters of its query."""

    request: Request
    role: Role
    given: Mapping[str, Any]
    actor: str
    why: str | None

    def segment(self, name: str) -> str:
        """Returns a parameter of a path that names a tenant. Such a path is still percent-encoded."""
        try:
            return unquote(self.request.path_params[name], errors="strict")
        except UnicodeDecodeError:
            raise InvalidFieldError(name, "expected percent-encoded UTF-8") from None

    @property
    def job_id(self) -> int:
        """The id in the path."""
        return _integer("id", self.segment("id"))

    def limit(self, most: int) -> int:
        """Returns the size of a page."""
        if not 1 <= (limit := _integer("limit", self.given.get("limit", "50"))) <= most:
            raise InvalidFieldError("limit", f"expected 1 to {most}")
        return limit

    def time(self, name: str) -> datetime | timedelta | None:
        """Returns a time or an age; None if it is not given."""
        return self.required_time(name) if name in self.given else None

    def required_time(self, name: str) -> datetime | timedelta:
        """Returns a time or an age that the route requires."""
        try:
            return parse_time(self.given[name], end=name == "until")
        except (ValueError, OverflowError) as error:
            raise InvalidFieldError(name, str(error)) from None

    @property
    def fields(self) -> Fields:
        """The settings of an endpoint in the body."""
        plain = {name: self.given.get(name) for name in ("url", "topics", "description", "headers", "on_dead")}
        try:
            return Fields(**plain, filter=write_json(self.given["filter"]) if "filter" in self.given else None)
        except RecursionError:
            raise InvalidFieldError("filter", "is nested too deeply") from None


def parsed(body: bytes, schema: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the fields of a JSON body, which have the names and types in `schema`. No body is an empty object."""
    try:
        given = read_json(body or b"{}")
    except ValueError as error:
        raise InvalidFieldError("body", f"expected a JSON object ({error})") from None
    if not isinstance(given, dict):
        raise InvalidFieldError("body", "expected a JSON object")
    for name, value in given.items():
        if name not in schema["properties"]:
            raise InvalidFieldError(name[:80], f"unknown field; expected {', '.join(sorted(schema['properties']))}")
        _check_type(name, value, schema["properties"][name])
    for name in schema.get("required", ()):
        if name not in given:
            raise InvalidFieldError(name, "is required")
    # Only the numbers within a filter need all their digits.
    return {name: float(value.text) if isinstance(value, Number) else value for name, value in given.items()}


def _check_type(name: str, value: object, schema: Mapping[str, Any], where: str = "") -> None:
    kinds = [_TYPES[each] for each in ([schema["type"]] if isinstance(schema["type"], str) else schema["type"])]
    if not any(type(value) in types for types, _ in kinds):
        raise InvalidFieldError(name, f"expected {' or '.join(words for _, words in kinds)}{where}")
    if isinstance(value, list):
        for each in value:
            _check_type(name, each, schema["items"], " in each item")
    elif isinstance(value, dict) and "additionalProperties" in schema:
        for each in value.values():
            _check_type(name, each, schema["additionalProperties"], " in each value")


def _integer(name: str, digits: str) -> int:
    if not (digits.isascii() and digits.isdecimal() and len(digits) < 20):
        raise InvalidFieldError(name, "expected a positive integer of at most 19 digits")
    return int(digits)
