"""Parses YAML into ruamel.yaml nodes, which carry line numbers. Errors never quote a value, which may be a secret."""

import re
from dataclasses import dataclass
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.composer import Composer
from ruamel.yaml.error import MarkedYAMLError
from ruamel.yaml.nodes import MappingNode, Node
from ruamel.yaml.reader import ReaderError
from ruamel.yaml.resolver import VersionedResolver
from ruamel.yaml.tag import Tag

from relay.text.yaml_scanner import SpecScanner

INVALID_ESCAPE = "escape sequence that is not a Unicode character; write the character itself"
LINE_BREAK = re.compile(r"\r\n?|\n")
_UNSUPPORTED_VERSION = "unsupported version, only %YAML 1.1 and 1.2 are allowed; remove this line"
_QUOTE_ANCHOR = 'put text that begins with & in quotes, as in "&"'
# ruamel.yaml's messages quote the input, so they only select one of these explanations. The first match applies.
_EXPLANATIONS = {
    "tab in the indentation": "indent with spaces, not tabs",
    "cannot start any token": "put text that begins with @, % or ` in quotes",
    "undefined alias|scanning an alias": (
        'alias (*…) without an anchor (&…); put text that begins with * in quotes, as in "*"'
    ),
    "scanning an anchor": _QUOTE_ANCHOR,
    "directive|incompatible YAML": "invalid or unsupported directive (%…); remove this line",
    r"an? tag|tag handle": 'put text that begins with ! in quotes, as in "!"',
    "single document": "second document; only one is allowed, so remove this ---",
    "double-quoted scalar": "invalid escape sequence; double the backslash, or use single quotes",
    "quoted scalar": "the quote on line {start} is not closed",
    "block scalar": "invalid block of text; check its indentation, or put text that begins with | or > in quotes",
    "flow (sequence|mapping|node)": (
        "expected a value, a comma or a closing bracket; put text that contains a field in quotes"
    ),
    "simple key": "the key on line {start} has no colon followed by a space",
    "mapping values": "unexpected colon; check the indentation, or put text that contains a colon in quotes",
    "": "check the indentation; put text that contains a field in quotes",
}


class InvalidYamlError(Exception):
    """A YAML document is invalid. Carries the line number and an error message."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line
        self.message = message


@dataclass(frozen=True, slots=True)
class Document:
    """A parsed document. `root` is None for empty input, and `is_yaml_1_1` is true if it declares `%YAML 1.1`."""

    root: Node | None
    is_yaml_1_1: bool


@dataclass(frozen=True, slots=True)
class Limits:
    """The maximum nesting depth and number of values in a document."""

    depth: int
    values: int

    @property
    def message(self) -> str:
        """Describes a document that exceeds a limit."""
        return f"more than {self.depth} levels or {self.values} values"


def parse(text: str, limits: Limits) -> Document:
    """Parses a single YAML document. Raises InvalidYamlError if the text is invalid or contains several documents."""
    yaml = YAML(typ="safe", pure=True)
    yaml.Scanner, yaml.Resolver = SpecScanner, _UntaggedResolver
    composer = _LimitedComposer(yaml, limits)  # registers itself with `yaml`
    try:
        root = yaml.compose(text)
    except ReaderError as error:
        message = "control character; write it as an escape in double quotes"
        raise InvalidYamlError(line_at(text, error.position), message) from None
    except MarkedYAMLError as error:
        raise _explain(error) from None
    for name, node in composer.anchors.items():
        # Parsers disagree on whether `&a:b` is an anchor, or an anchor and the text ":b". Only an alias settles it.
        if re.search("[:?]", name) and name not in composer.aliases:
            raise InvalidYamlError(node.start_mark.line + 1, f"anchor (&…) without an alias (*…); {_QUOTE_ANCHOR}")
    return Document(root, is_yaml_1_1=yaml.version == (1, 1))


def line_at(text: str, index: int) -> int:
    """Returns the 1-based line number of the character at `index`."""
    return len(LINE_BREAK.findall(text, 0, index)) + 1


class _UntaggedResolver(VersionedResolver):
    """Gives the tag "" to a node without an explicit tag, so that `yaml_scalars` determines its type."""

    _NO_TAG = Tag(suffix="")

    def resolve(self, kind: Any, value: Any, implicit: Any) -> Tag:  # noqa: ARG002 - the base class's signature
        return self._NO_TAG


class _LimitedComposer(Composer):
    """Stops as soon as a document is too large, because parsing the rest can take minutes."""

    def __init__(self, loader: YAML, limits: Limits) -> None:
        super().__init__(loader)
        self.warn_double_anchors = False  # redefining an anchor is valid, and the warning quotes both lines
        self.aliases: set[str] = set()
        self._limits = limits
        self._values = 0

    def return_alias(self, a: Node) -> Node:
        self.aliases.add(a.anchor)
        return a

    def compose_node(self, parent: Node | None, index: Node | int | None) -> Any:
        is_key = isinstance(parent, MappingNode) and index is None
        self._values += not is_key
        # A list of merged mappings adds a level of nodes but not of values, so `yaml_file` checks the exact depth.
        if self._values > self._limits.values or self.depth > 2 * self._limits.depth:
            raise InvalidYamlError(self.parser.peek_event().start_mark.line + 1, self._limits.message)
        return super().compose_node(parent, index)

    def get_single_node(self) -> Any:
        """Adds the line number to the errors that have none. `YAML.compose` resets the reader before it returns."""
        try:
            return super().get_single_node()
        except AssertionError, ValueError, OverflowError:
            # Only a %YAML directive and a \U escape cause these. A directive precedes the first node.
            if self.depth == 0 and (directive := re.search("^%YAML", self.loader.reader.buffer, re.MULTILINE)):
                raise InvalidYamlError(line_at(directive.string, directive.start()), _UNSUPPORTED_VERSION) from None
            raise InvalidYamlError(self.loader.reader.line + 1, INVALID_ESCAPE) from None


def _explain(error: MarkedYAMLError) -> InvalidYamlError:
    mark = error.problem_mark or error.context_mark
    start = error.context_mark or mark
    cause = f"{error.context} {error.problem}"
    explanation = next(text for pattern, text in _EXPLANATIONS.items() if re.search(pattern, cause))
    return InvalidYamlError(mark.line + 1, "not YAML: " + explanation.format(start=start.line + 1))
