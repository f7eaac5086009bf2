"""Secrets, which the configuration refers to as `{env: NAME}` or `{file: PATH}`."""

import functools
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from relay.config.errors import KeyPath, is_in_body, is_in_schema, path_in_request

REFERENCE_SYNTAX = "{env: NAME} or {file: PATH}"
MAX_SECRET_BYTES = 65_536
#: The `error` of a secret that an offline load has left unread.
NOT_READ = "is not read offline"
_VARIABLE_NAME = r"[\w.-]+"
_BOM = "\ufeff"
_SURROGATE = re.compile(r"[\ud800-\udfff]")
#: Matches a variable in shell, Compose or Kubernetes syntax, such as ${NAME}. The relay does not expand these.
UNEXPANDED_VARIABLE = re.compile(r"\$\{[A-Za-z_][\w.]*(?:[:?-][^}]*)?\}|\$\([A-Za-z_]\w*\)|(?<!\S)\$[A-Z][A-Z0-9_]+$")


class Secret:
    """A string that never appears in a repr, log or error message.

    `origin` describes the source, such as "env NAME". `error` is the error message if the secret could not be read.
    `file` is the file name, for a secret from a file. `had_bom` is true if a leading byte order mark was removed.
    """

    __slots__ = ("_text", "error", "file", "had_bom", "origin")

    def __init__(
        self, origin: str, text: str = "", error: str | None = None, *, file: str | None = None, had_bom: bool = False
    ) -> None:
        self.origin = origin
        self.error = error
        self.file = file
        self.had_bom = had_bom
        self._text = text

    def __repr__(self) -> str:
        return f"Secret({self.origin})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and (self._text, self.error) == (other._text, other.error)

    def __hash__(self) -> int:
        return hash((self._text, self.error))

    def get_secret_value(self) -> str:
        """Returns the secret's value, or "" if it could not be read."""
        return self._text

    def text(self) -> str:
        """Returns the secret's value. Raises ValueError if it could not be read."""
        if self.error:
            raise ValueError(self.error)
        return self._text

    def trimmed(self) -> Secret:
        """Returns a copy without leading and trailing spaces or invisible characters, for values such as tokens."""
        visible = [index for index, character in enumerate(self._text) if character.isprintable() and character != " "]
        text = self._text[visible[0] : visible[-1] + 1] if visible else self._text
        return Secret(self.origin, text, self.error, file=self.file)

    def reread(self) -> Secret:
        """Rereads the secret from its file. Returns `self` if the secret does not come from a file."""
        return from_file(self.file) if self.file else self


def secret_text(value: str | Secret) -> str:
    """Returns the text of a string or secret. An unreadable secret gives ""."""
    return value.get_secret_value() if isinstance(value, Secret) else value


class ReferenceResolver:
    """Replaces `{env: NAME}` and `{file: PATH}` references with secrets, and records the variables and files read.

    If `offline` is true, nothing is read, and `unread` lists the secrets' sources.
    """

    def __init__(self, environ: Mapping[str, str], *, offline: bool = False) -> None:
        self._is_offline = offline
        self.unread: set[str] = set()
        self.variables: set[str] = set()
        self.files: dict[str, str] = {}
        # Cached because YAML aliases can repeat a reference thousands of times.
        self._from_file = functools.cache(from_file)
        self._from_variable = functools.cache(lambda name: from_variable(name, environ))

    def resolve(self, value: Any, path: KeyPath = ()) -> Any:
        """Returns `value` with each reference replaced by a `Secret`. An unreadable secret has its `error` set."""
        if isinstance(value, list):
            return [self.resolve(item, (*path, index)) for index, item in enumerate(value)]
        if not isinstance(value, dict):
            return value
        if _may_be_reference(value, path):
            match value:
                case {"env": str(name)} | {"file": str(name)} if self._is_offline:
                    return self._leave_unread(next(iter(value)), name)
                case {"env": str(name)}:
                    self.variables.add(name)
                    return self._from_variable(name)
                case {"file": str(name)}:
                    secret = self._from_file(name)
                    self.files.setdefault(name, secret.get_secret_value())
                    return secret
        return {key: self.resolve(item, (*path, key)) for key, item in value.items()}

    def _leave_unread(self, kind: str, name: str) -> Secret:
        if error := _name_error(name, _VARIABLE_NAME) if kind == "env" else _name_error(name):
            return Secret(kind, error=error)
        self.unread.add(f"{kind} {name}")
        return Secret(f"{kind} {name}", error=NOT_READ)


def find_secrets(value: object, path: KeyPath = ()) -> Iterator[tuple[KeyPath, Secret]]:
    """Yields each secret in nested mappings and lists, with its path."""
    if isinstance(value, Secret):
        yield path, value
    elif isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from find_secrets(item, (*path, key))


def find_env_references(value: Any, path: KeyPath = ()) -> Iterator[tuple[KeyPath, str]]:
    """Yields the key path and variable name of each `{env: NAME}` in `value`, without reading the variables."""
    match value:
        case {"env": str(name)} if _may_be_reference(value, path):
            yield path, name
        case dict() | list():
            for key, item in value.items() if isinstance(value, dict) else enumerate(value):
                yield from find_env_references(item, (*path, key))


def _may_be_reference(value: Mapping[str, Any], path: KeyPath) -> bool:
    # Directly under `httpx.arguments` or `headers`, the keys `env` and `file` are argument or header names, not
    # references.
    if path[:1] == ("destinations",) and path[2:4] == ("httpx", "arguments"):
        return len(value) == 1 and len(path) > 4
    if is_in_schema(path):  # customers see schemas, and a `default` such as {env: PROD} is data
        return False
    if path_in_request(path) == ("query",):  # {env: staging} is a query parameter
        return False
    return len(value) == 1 and (path[-1:] != ("headers",) or is_in_body(path))


def from_option(text: str) -> Secret:
    """Reads the secret for a command-line option of the form `env:NAME` or `file:PATH`. Raises ValueError otherwise."""
    kind, _, name = text.partition(":")
    match kind:
        case "env":
            return from_variable(name, os.environ)
        case "file":
            return from_file(name)
    raise ValueError("must be env:NAME or file:PATH, not the secret itself")


def from_variable(name: str, environ: Mapping[str, str]) -> Secret:
    """Returns the secret in an environment variable."""
    if name not in environ and (error := _name_error(name, _VARIABLE_NAME)):
        return Secret("environment", error=error)
    raw = environ.get(name, "")
    text = _strip_editor_artifacts(raw)
    if not is_utf8(text):
        return Secret(f"env {name}", error=f"environment variable {name} is not UTF-8 text")
    error = None if text else f"environment variable {name} is not set or empty"
    return Secret(f"env {name}", text, error, had_bom=raw.startswith(_BOM))


def from_file(name: str) -> Secret:
    """Returns the secret in a UTF-8 file."""
    if message := _name_error(name):
        return Secret("file", error=message)
    origin, raw, text, message = f"file {name}", "", "", None
    try:
        with Path(name).open("rb") as stream:
            data = stream.read(MAX_SECRET_BYTES + 1)
        raw = data.decode() if len(data) <= MAX_SECRET_BYTES else ""
        text = _strip_editor_artifacts(raw)
        if not text:
            message = f"{origin} is empty or larger than {MAX_SECRET_BYTES} bytes"
        elif "\0" in text:  # UTF-16 without a byte order mark is also valid UTF-8
            message = f"{origin} contains NUL bytes, as UTF-16 text does; save it as UTF-8"
    except UnicodeDecodeError:
        message = f"{origin} is not UTF-8 text; save it as UTF-8"
    except (OSError, ValueError) as error:
        message = f"{origin} cannot be read: {getattr(error, 'strerror', None) or 'not a file name'}"
    return Secret(origin, "" if message else text, message, file=name, had_bom=raw.startswith(_BOM))


def _strip_editor_artifacts(raw: str) -> str:
    """Strips what a text editor may add to a secret: a byte order mark, and surrounding line breaks and blank lines.

    Spaces on non-blank lines are kept, because a password may begin or end with a space.
    """
    lines = re.split(r"([\r\n])", raw.removeprefix(_BOM))
    non_blank = [index for index, line in enumerate(lines) if line.strip()]
    return "".join(lines[non_blank[0] : non_blank[-1] + 1]) if non_blank else raw.removeprefix(_BOM).strip("\r\n")


def is_utf8(variable: str) -> bool:
    """Whether an environment variable's value was valid UTF-8. Python decodes invalid bytes as surrogates."""
    return _SURROGATE.search(variable) is None


def _name_error(name: str, pattern: str = ".+") -> str | None:
    """Returns an error message if a variable or file name looks like the secret itself, and so must not be printed."""
    if not re.fullmatch(pattern, name) or "whsec_" in name or "-----" in name or "://" in name:
        return f"contains a value instead of a name: write {REFERENCE_SYNTAX}"
    return None
