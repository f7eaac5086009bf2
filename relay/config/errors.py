"""Errors of the configuration: where a key is written, its path, and a sentence that says what to do."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from pydantic import BaseModel, ValidationError

from relay.config.hints.messages import unknown_key_message
from relay.config.hints.tree import generic_path
from relay.errors import ConfigError
from relay.rules.matching.filter_syntax import FilterError
from relay.rules.requests.body_syntax import BodySyntaxError
from relay.text.counts import pluralize
from relay.text.escaping import printable

KeyPath = tuple[str | int, ...]

# The keys that a destination does not inherit from `defaults`.
NON_INHERITED_KEYS = {
    (key,)
    for key in (
        "url",
        "topics",
        "latest_only",
        "filter",
        "success_when",
        "requests",
        "secrets",
        "signatures",
        "auth",
        "httpx",
        "key_suffix",
        "insecure_http",
    )
}
# The values of these keys, and of all keys below them, are never shown.
_SECRET_KEYS = {
    "dsn",
    "listen_dsn",
    "password",
    "base_dsn",
    "base_listen_dsn",
    "base_password",
    "query",
    "url",
    "secrets",
    "signatures",
    "auth",
    "arguments",
    "headers",
    "proxy",
    "admin_token",
    "viewer_token",
    "endpoints_token",
    "wake_token",
    "keys",
}
# Aliases can repeat a mistake thousands of times.
_MOST_LINES = 100
_EXPECTED = {"dict_type": "a mapping", "model_type": "a mapping", "tuple_type": "a list", "frozen_set_type": "a list"}


@dataclass(frozen=True, slots=True)
class KeyProblem:
    """What is wrong with the key at `path`. In `text`, `{other}` stands for the path of a second key, `other`."""

    path: KeyPath
    text: str
    other: KeyPath = ()

    @property
    def destination(self) -> str | None:
        """The only destination that is affected, or None if there may be others."""
        return str(self.path[1]) if self.path[:1] == ("destinations",) and len(self.path) > 1 else None


@dataclass(frozen=True, slots=True)
class ConfigOrigin:
    """Where settings were read from: the file (None if there was none), the line of each key, overriding variables.

    `mounted` holds the secret in each file that the configuration refers to, `text` and `content` what the file
    contained, and `warnings` what is suspicious about its text.
    """

    file: str | None = None
    lines: Mapping[KeyPath, int] = field(default_factory=dict)
    variables: Mapping[KeyPath, str] = field(default_factory=dict)
    secret_files: Mapping[str, str] = field(default_factory=dict, repr=False)
    text: str = field(default="", repr=False)
    content: Mapping[str, Any] = field(default_factory=dict, repr=False)
    warnings: tuple[str, ...] = ()

    def error(self, problems: Iterable[KeyProblem]) -> ConfigError:
        """Return an error with one line for each problem; a problem with an inherited key appears once."""
        lines = list(dict.fromkeys(map(self.format_problem, problems)))
        more = [f"and {pluralize(len(lines) - _MOST_LINES, 'more problem')}"] if len(lines) > _MOST_LINES else []
        return ConfigError("\n".join([*lines[:_MOST_LINES], *more]))

    def format_problem(self, problem: KeyProblem) -> str:
        """Return the problem with its location and its key."""
        path = self.defining_path(problem.path)
        text = problem.text.replace("{other}", format_key_path(self.defining_path(problem.other)))
        line = f"{self._location(path)}: {format_key_path(path)}: {text}" if path else f"{self._location(path)}: {text}"
        # A key may contain line breaks and terminal escape sequences.
        return printable(line)

    def defining_path(self, path: KeyPath) -> KeyPath:
        """Return the path where a key is written: below `defaults` if a destination inherits it."""
        own = path in self.lines or path[2:3] in NON_INHERITED_KEYS
        return ("defaults", *path[2:]) if path[:1] == ("destinations",) and len(path) > 2 and not own else path

    def _location(self, path: KeyPath) -> str:
        if variable := self.variables.get(path[:2]):
            return variable
        if self.file is None:
            return "configuration"
        for end in range(len(path), 0, -1):
            if line := self.lines.get(path[:end]):
                return f"{self.file}:{line}"
        return self.file


def is_in_body(path: KeyPath) -> bool:
    """Whether a key is the `body` of an entry of `requests`, or a part of one."""
    return path_in_request(path)[:1] == ("body",)


def is_in_query(path: KeyPath) -> bool:
    """Whether a key is the `query` of an entry of `requests`, or one of its parameters."""
    return path_in_request(path)[:1] == ("query",)


def is_in_filter(path: KeyPath) -> bool:
    """Whether a key is a setting in the filter syntax, or a part of one."""
    of_destination = path[:3:2] in {("destinations", "filter"), ("destinations", "success_when")}
    return of_destination or path_in_request(path)[:1] in {("when",), ("success_when",)}


def path_in_request(path: KeyPath) -> KeyPath:
    """Return a key's path relative to its `requests` entry or `otherwise` request. It is empty for other keys."""
    if path[:3:2] != ("destinations", "requests"):
        return ()
    return path[5:] if path[4:5] == ("otherwise",) else path[4:]


def format_key_path(path: KeyPath) -> str:
    """Return a key path as text, such as `destinations.billing.secrets[0]`."""
    return "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in path).removeprefix(".")


def validation_problems(error: ValidationError, tree: type[BaseModel]) -> Iterator[KeyProblem]:
    """Yield a problem for each error that pydantic found while it validated `tree`."""
    errors = error.errors(include_url=False)
    unknown = {found["loc"] for found in errors if found["type"] == "extra_forbidden"}
    for found in errors:
        # Every destination inherits an unknown key from `defaults`, but only the hint for `defaults` applies.
        location = found["loc"]
        if location in unknown and location[0] == "destinations" and ("defaults", *location[2:]) in unknown:
            continue
        # pydantic adds this part to the location when a mapping's key is wrong and not its value.
        path = tuple(part for part in location if part != "[key]")
        cause = found.get("ctx", {}).get("error")
        within = cause.location if isinstance(cause, FilterError | BodySyntaxError) else ()
        yield KeyProblem((*path, *within), _sentence(path, found, tree))


def _sentence(path: KeyPath, found: Mapping[str, Any], tree: type[BaseModel]) -> str:
    kind, value, context = found["type"], found["input"], found.get("ctx", {})
    if kind == "extra_forbidden":
        return unknown_key_message(str(path[-1]), generic_path(path[:-1], tree), tree)
    if kind == "missing":
        return "not set, and there is no default"
    if kind == "value_error":
        text = str(context["error"])
        return f"{_shown(value)}: {text}" if _showable(path, value) else text
    if kind in _EXPECTED:
        example = f"; write [{value}]" if _EXPECTED[kind] == "a list" and _showable(path, value) else ""
        if path[:3:2] == ("destinations", "requests") and path[4:] == ("otherwise",):
            example = ', such as {method: DELETE, path: "/{entity_id}"}'
        return f"is {_kind_of(value)}; must be {_EXPECTED[kind]}{example}"
    message = found["msg"].replace("Input should", "must").replace("String should", "must")
    if kind == "string_type" and value is None:
        message = "is empty; write text, in quotes if the text is null, or remove it"
    elif kind == "string_type" and isinstance(value, int | float):
        message = f"{message}; quote it"
    elif kind == "string_type" and isinstance(value, dict):
        message = f"{message}; quote it if it begins with {{"
    return f"{_shown(value)}: {message}" if _showable(path, value) else message


def _showable(path: KeyPath, value: object) -> bool:
    # A connection string may stand where the mapping of a named database belongs.
    is_database = path[:1] == ("databases",) and "=" in str(value)
    if is_database or not _SECRET_KEYS.isdisjoint(path) or not isinstance(value, str | int | float):
        return False
    text = str(value)
    # A secret that was written below the wrong key is still a secret.
    return len(text) <= 80 and text.isprintable() and "whsec_" not in text and "://" not in text


def _shown(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else repr(value)


def _kind_of(value: object) -> str:
    match value:
        case None:
            return "empty"
        case str():
            return "text"
        case bool() | int() | float():
            return "a number or boolean"
        case list() | tuple():
            return "a list"
        case dict():
            return "a mapping"
    return "a value of another type"
