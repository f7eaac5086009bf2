"""Formats configuration errors. Each error has a source location, a key path and a message that suggests a fix."""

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
# Error messages never show the values of these keys, or of any key nested under them.
_SECRET_KEYS = {
    "dsn",
    "listen_dsn",
    "capture_dsn",
    "password",
    "base_dsn",
    "base_listen_dsn",
    "base_capture_dsn",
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
# The maximum number of problems in one error. YAML aliases can repeat a mistake thousands of times.
_MAX_PROBLEMS = 100
_EXPECTED_TYPES = {
    "dict_type": "a mapping",
    "model_type": "a mapping",
    "tuple_type": "a list",
    "frozen_set_type": "a list",
}


@dataclass(frozen=True, slots=True)
class KeyProblem:
    """A validation error for the key at `path`. The placeholder `{other}` in `text` is replaced by the path `other`."""

    path: KeyPath
    text: str
    other: KeyPath = ()

    @property
    def destination(self) -> str | None:
        """The name of the affected destination, or None if the problem is not specific to one destination."""
        return str(self.path[1]) if self.path[:1] == ("destinations",) and len(self.path) > 1 else None


@dataclass(frozen=True, slots=True)
class ConfigOrigin:
    """Where the settings were read from. Used to locate errors, and to detect changes on disk.

    - `file`: the configuration file, or None if there is no file. `text` and `content` are its raw and parsed contents.
    - `lines`: the line number of each key.
    - `variables`: the environment variable that overrides each key.
    - `secret_files`: the secret that was read from each referenced file.
    - `is_offline`: whether secrets and certificates are left unread. `unread_secrets` has the secrets' sources.
    - `warnings`: likely mistakes that were found during loading.
    """

    file: str | None = None
    lines: Mapping[KeyPath, int] = field(default_factory=dict)
    variables: Mapping[KeyPath, str] = field(default_factory=dict)
    secret_files: Mapping[str, str] = field(default_factory=dict, repr=False)
    text: str = field(default="", repr=False)
    content: Mapping[str, Any] = field(default_factory=dict, repr=False)
    warnings: tuple[str, ...] = ()
    is_offline: bool = False
    unread_secrets: frozenset[str] = frozenset()

    def error(self, problems: Iterable[KeyProblem]) -> ConfigError:
        """Returns a ConfigError with one line per problem. A problem that several destinations inherit appears once."""
        lines = list(dict.fromkeys(map(self.format_problem, problems)))
        more = [f"and {pluralize(len(lines) - _MAX_PROBLEMS, 'more problem')}"] if len(lines) > _MAX_PROBLEMS else []
        return ConfigError("\n".join([*lines[:_MAX_PROBLEMS], *more]))

    def format_problem(self, problem: KeyProblem) -> str:
        """Formats a problem as `location: key: message`."""
        path = self.defining_path(problem.path)
        text = problem.text.replace("{other}", format_key_path(self.defining_path(problem.other)))
        line = f"{self._location(path)}: {format_key_path(path)}: {text}" if path else f"{self._location(path)}: {text}"
        # Escape the line, because a key may contain line breaks and terminal escape sequences.
        return printable(line)

    def defining_path(self, path: KeyPath) -> KeyPath:
        """Returns the path at which a key is defined, which is under `defaults` if a destination inherits the key."""
        is_explicit = path in self.lines or path[2:3] in NON_INHERITED_KEYS
        return ("defaults", *path[2:]) if path[:1] == ("destinations",) and len(path) > 2 and not is_explicit else path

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
    """Whether `path` is, or is nested under, the `body` of a `requests` entry."""
    return path_in_request(path)[:1] == ("body",)


def is_in_query(path: KeyPath) -> bool:
    """Whether `path` is, or is nested under, the `query` of a `requests` entry."""
    return path_in_request(path)[:1] == ("query",)


def is_in_filter(path: KeyPath) -> bool:
    """Whether `path` is, or is nested under, a setting in filter syntax: `filter`, `when` or `success_when`."""
    is_destination_filter = path[:3:2] in {("destinations", "filter"), ("destinations", "success_when")}
    return is_destination_filter or path_in_request(path)[:1] in {("when",), ("success_when",)}


def is_in_schema(path: KeyPath) -> bool:
    """Whether `path` is, or is nested under, the `schema` of a topic."""
    return path[:2] == ("endpoints", "topics") and path[3:4] == ("schema",)


def path_in_request(path: KeyPath) -> KeyPath:
    """Returns a key's path relative to its `requests` entry or `otherwise` request. It is empty for other keys."""
    if path[:3:2] != ("destinations", "requests"):
        return ()
    return path[5:] if path[4:5] == ("otherwise",) else path[4:]


def format_key_path(path: KeyPath) -> str:
    """Returns a key path as text, such as `destinations.billing.secrets[0]`."""
    return "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in path).removeprefix(".")


def validation_problems(error: ValidationError, tree: type[BaseModel]) -> Iterator[KeyProblem]:
    """Yields a problem for each error that pydantic found while it validated `tree`."""
    errors = error.errors(include_url=False)
    unknown = {details["loc"] for details in errors if details["type"] == "extra_forbidden"}
    for details in errors:
        # An unknown key in `defaults` is inherited by every destination. Report it only once, under `defaults`.
        location = details["loc"]
        if location in unknown and location[0] == "destinations" and ("defaults", *location[2:]) in unknown:
            continue
        # pydantic appends "[key]" to the location if the error is in a mapping's key rather than its value.
        path = tuple(part for part in location if part != "[key]")
        cause = details.get("ctx", {}).get("error")
        subpath = cause.location if isinstance(cause, FilterError | BodySyntaxError) else ()
        yield KeyProblem((*path, *subpath), _format_message(path, details, tree))


def _format_message(path: KeyPath, details: Mapping[str, Any], tree: type[BaseModel]) -> str:
    kind, value, context = details["type"], details["input"], details.get("ctx", {})
    if kind == "extra_forbidden":
        return unknown_key_message(str(path[-1]), generic_path(path[:-1], tree), tree)
    if kind == "missing":
        return "not set, and there is no default"
    if kind == "value_error":
        text = str(context["error"])
        return f"{_format_value(value)}: {text}" if _is_safe_to_show(path, value) else text
    if kind in _EXPECTED_TYPES:
        example = f"; write [{value}]" if _EXPECTED_TYPES[kind] == "a list" and _is_safe_to_show(path, value) else ""
        if path[:3:2] == ("destinations", "requests") and path[4:] == ("otherwise",):
            example = ', such as {method: DELETE, path: "/{entity_id}"}'
        return f"is {_describe_type(value)}; must be {_EXPECTED_TYPES[kind]}{example}"
    message = details["msg"].replace("Input should", "must").replace("String should", "must")
    if kind == "string_type" and value is None:
        message = "is empty; write text, in quotes if the text is null, or remove it"
    elif kind == "string_type" and isinstance(value, int | float):
        message = f"{message}; quote it"
    elif kind == "string_type" and isinstance(value, dict):
        message = f"{message}; quote it if it begins with {{"
    return f"{_format_value(value)}: {message}" if _is_safe_to_show(path, value) else message


def _is_safe_to_show(path: KeyPath, value: object) -> bool:
    # A user may have written a connection string, with a password, in place of a named database's settings.
    is_database = path[:1] == ("databases",) and "=" in str(value)
    if is_database or not _SECRET_KEYS.isdisjoint(path) or not isinstance(value, str | int | float):
        return False
    text = str(value)
    # Hide anything that looks like a secret, because a secret may have been put under the wrong key.
    return len(text) <= 80 and text.isprintable() and "whsec_" not in text and "://" not in text


def _format_value(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else repr(value)


def _describe_type(value: object) -> str:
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
