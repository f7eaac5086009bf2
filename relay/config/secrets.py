"""Secrets, which the configuration refers to as `{env: NAME}` or `{file: PATH}`."""

import functools
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from relay.config.errors import KeyPath, is_in_body, path_in_request
from relay.text.encoding import BOM, detect_encoding

REFERENCE_SYNTAX = "{env: NAME} or {file: PATH}"
MAX_SECRET_BYTES = 65_536
_SURROGATE = re.compile(r"[\ud800-\udfff]")
#: A variable as a shell, Compose or Kubernetes writes it. The relay expands none.
UNEXPANDED_VARIABLE = re.compile(r"\$\{[A-Za-z_][\w.]*(?:[:?-][^}]*)?\}|\$\([A-Za-z_]\w*\)|(?<!\S)\$[A-Z][A-Z0-9_]+$")


class Secret:
    """A text that appears in no repr, log or error.

    `origin` is where it was read, `fault` why that failed, and `file` the name of its file if it has one.
    `had_bom` says that a byte order mark was before the text.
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
        """Return the text, which is empty if there is a `fault`."""
        return self._text

    def text(self) -> str:
        """Return the text; raises ValueError with the `fault`."""
        if self.error:
            raise ValueError(self.error)
        return self._text

    def trimmed(self) -> "Secret":
        """Return the secret without spaces and invisible characters at its ends, for a format that cannot have any."""
        visible = [index for index, each in enumerate(self._text) if each.isprintable() and each != " "]
        text = self._text[visible[0] : visible[-1] + 1] if visible else self._text
        return Secret(self.origin, text, self.error, file=self.file)

    def reread(self) -> "Secret":
        """Return the secret that its file contains now, or this one if it is not from a file."""
        return from_file(self.file) if self.file else self


def secret_text(value: str | Secret) -> str:
    """Return a value that may be a secret as text, empty if it cannot be read."""
    return value.get_secret_value() if isinstance(value, Secret) else value


class ReferenceResolver:
    """Replaces references in the configuration by secrets, and records the variables and files that it read."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        self.variables: set[str] = set()
        self.files: dict[str, str] = {}
        # Aliases can repeat a reference thousands of times.
        self._from_file = functools.cache(from_file)
        self._from_variable = functools.cache(lambda name: from_variable(name, environ))

    def resolve(self, value: Any, path: KeyPath = ()) -> Any:
        """Return `value` with a `Secret` for each reference; one that cannot be read has a fault."""
        if isinstance(value, list):
            return [self.resolve(item, (*path, index)) for index, item in enumerate(value)]
        if not isinstance(value, dict):
            return value
        if _may_be_reference(value, path):
            match value:
                case {"env": str(name)}:
                    self.variables.add(name)
                    return self._from_variable(name)
                case {"file": str(name)}:
                    secret = self._from_file(name)
                    self.files.setdefault(name, secret.get_secret_value())
                    return secret
        return {key: self.resolve(item, (*path, key)) for key, item in value.items()}


def find_secrets(value: object, path: KeyPath = ()) -> Iterator[tuple[KeyPath, Secret]]:
    """Yield each secret in nested mappings and lists, with its path."""
    if isinstance(value, Secret):
        yield path, value
    elif isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from find_secrets(item, (*path, key))


def find_env_references(value: Any, path: KeyPath = ()) -> Iterator[tuple[KeyPath, str]]:
    """Yield the path and the name of each `{env: NAME}` in `value`. Reads nothing."""
    match value:
        case {"env": str(name)} if _may_be_reference(value, path):
            yield path, name
        case dict() | list():
            for key, item in value.items() if isinstance(value, dict) else enumerate(value):
                yield from find_env_references(item, (*path, key))


def _may_be_reference(value: Mapping[str, Any], path: KeyPath) -> bool:
    # Below `httpx.arguments`, `env` and `file` are the names of arguments, and below `headers` those of headers.
    if path[:1] == ("destinations",) and path[2:4] == ("httpx", "arguments"):
        return len(value) == 1 and len(path) > 4
    if path_in_request(path) == ("query",):  # {env: staging} is a query parameter
        return False
    return len(value) == 1 and (path[-1:] != ("headers",) or is_in_body(path))


def from_option(text: str) -> Secret:
    """Return the secret that a command's option names as `env:NAME` or `file:PATH`; raises ValueError otherwise."""
    kind, _, name = text.partition(":")
    match kind:
        case "env":
            return from_variable(name, os.environ)
        case "file":
            return from_file(name)
    raise ValueError("must be env:NAME or file:PATH, not the secret itself")


def from_variable(name: str, environ: Mapping[str, str]) -> Secret:
    """Return the secret in an environment variable."""
    if name not in environ and (fault := _name_fault(name, r"[\w.-]+")):
        return Secret("environment", error=fault)
    saved = environ.get(name, "")
    text = _cleaned(saved)
    if not is_utf8(text):
        return Secret(f"env {name}", error=f"environment variable {name} is not UTF-8 text")
    fault = None if text else f"environment variable {name} is not set or empty"
    return Secret(f"env {name}", text, fault, had_bom=saved.startswith(BOM))


def from_file(name: str) -> Secret:
    """Return the secret in a file that is saved as UTF-8, UTF-16 or UTF-32."""
    if fault := _name_fault(name):
        return Secret("file", error=fault)
    origin, saved, text, fault = f"file {name}", "", "", None
    try:
        with Path(name).open("rb") as stream:
            data = stream.read(MAX_SECRET_BYTES + 1)
        saved = data.decode(detect_encoding(data)) if len(data) <= MAX_SECRET_BYTES else ""
        text = _cleaned(saved)
        if not text:
            fault = f"{origin} is empty or larger than {MAX_SECRET_BYTES} bytes"
    except UnicodeDecodeError:
        fault = f"{origin} is not UTF-8 text"
    except (OSError, ValueError) as error:
        fault = f"{origin} cannot be read: {getattr(error, 'strerror', None) or 'not a file name'}"
    return Secret(origin, "" if fault else text, fault, file=name, had_bom=saved.startswith(BOM))


def _cleaned(saved: str) -> str:
    """Return a secret without what an editor adds: one byte order mark, and the line breaks and blank lines around it.

    Spaces on the secret's own lines stay, since a password may begin or end with one.
    """
    lines = re.split(r"([\r\n])", saved.removeprefix(BOM))
    filled = [index for index, line in enumerate(lines) if line.strip()]
    return "".join(lines[filled[0] : filled[-1] + 1]) if filled else saved.removeprefix(BOM).strip("\r\n")


def is_utf8(variable: str) -> bool:
    """Whether an environment variable was UTF-8: Python reads other bytes as surrogates."""
    return _SURROGATE.search(variable) is None


def _name_fault(name: str, pattern: str = ".+") -> str | None:
    """Return what to say if `name` looks like the secret itself, which must not be printed."""
    if not re.fullmatch(pattern, name) or "whsec_" in name or "-----" in name or "://" in name:
        return f"contains a value instead of a name: write {REFERENCE_SYNTAX}"
    return None
