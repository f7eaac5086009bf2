"""Parses YAML into PyYAML nodes, which carry line numbers. Errors never quote a value, which may be a secret.

PyYAML's composer, resolver and constructor are not used, because they reject redefined anchors, parse `no` as false,
convert dates, and silently keep the last of two duplicate keys.

libyaml is fast, but supports only YAML 1.1 syntax. If it fails on a line with YAML 1.2 syntax, the text is parsed again
with ruamel.yaml, which is 20 times slower.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import yaml

from relay.config.secrets import is_utf8

#: Uses libyaml if PyYAML was built with it. The pure-Python fallback is 20 times slower.
LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
LINE_BREAK = re.compile(r"\r\n?|\n")
_CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x84\x86-\x9f\ufffe\uffff]")
_VERSION = re.compile(r"%YAML[ \t]+1\.[12][ \t]*(#.*)?")
_ONLY_YAML_1_2 = re.compile(
    r"""
      [&*][\w-]*[^\w\s,\[\]{}-]     # an anchor such as &billing.retry
    | (^|[\s,\[{]):\S | :[,\]}]     # text that begins or ends with a colon, as in [::1, fd00::]
    | ^%                            # a directive of another program
    """,
    re.VERBOSE | re.ASCII,
)
_INDICATORS = {"alias": "*", "anchor": "&", "tag": "!"}
_COLLECTIONS = {"MappingStartEvent": yaml.MappingNode, "SequenceStartEvent": yaml.SequenceNode}


class InvalidYamlError(Exception):
    """A YAML document is invalid. Carries the line number and an error message."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line
        self.message = message


@dataclass(frozen=True, slots=True)
class Document:
    """A parsed document. `root` is None for empty input, and `is_yaml_1_1` is true if it declares `%YAML 1.1`."""

    root: yaml.Node | None
    is_yaml_1_1: bool


def parse(text: str) -> Document:
    """Parses a single YAML document. Raises InvalidYamlError if the text is invalid or contains several documents."""
    if control := _CONTROL.search(text):
        raise InvalidYamlError(
            line_at(text, control.start()), "control character; write it as an escape in double quotes"
        )
    lines = LINE_BREAK.split(text)
    _check_version(lines)
    try:
        return _compose(yaml.parse(text, LOADER))
    except yaml.MarkedYAMLError as error:
        libyaml_error = _convert_error(error, text)
    if any(_ONLY_YAML_1_2.search(line) for line in lines[libyaml_error.line - 1 : libyaml_error.line]):
        return _compose(_yaml_1_2_events(text, libyaml_error))
    raise libyaml_error


def line_at(text: str, index: int) -> int:
    """Returns the 1-based line number of the character at `index`."""
    return len(LINE_BREAK.findall(text, 0, index)) + 1


def _check_version(lines: list[str]) -> None:
    for number, line in enumerate(lines, 1):
        if line.startswith("%YAML") and not _VERSION.fullmatch(line):
            raise InvalidYamlError(number, "unsupported version, only %YAML 1.1 and 1.2 are allowed; remove this line")
        if line.strip() and not line.lstrip().startswith(("%", "#")):
            return


def _yaml_1_2_events(text: str, libyaml_error: InvalidYamlError) -> Iterator[Any]:
    """Yields ruamel.yaml's parser events.

    ruamel.yaml's errors quote the input, which may contain secrets. They are replaced by `libyaml_error`, or by a
    generic error if ruamel.yaml fails on a later line.
    """
    from ruamel.yaml import YAML  # noqa: PLC0415 - imported lazily, because few files need it

    try:
        yield from YAML(typ="safe", pure=True).parse(text)
    except Exception as error:  # noqa: BLE001 - ruamel.yaml also raises ValueError, OverflowError and AssertionError
        mark = getattr(error, "problem_mark", None)
        if mark and mark.line + 1 > libyaml_error.line:
            raise InvalidYamlError(mark.line + 1, "not YAML, on this line or the one before") from None
        raise libyaml_error from None


def _compose(events: Iterable[Any]) -> Document:
    """Builds the node tree from PyYAML or ruamel.yaml events, which have the same class names and attributes.

    An untagged node gets the tag "". An alias resolves to the most recent node with that anchor.
    """
    stream = yaml.SequenceNode("", [])
    parents: list[yaml.Node] = [stream]
    anchors: dict[str, yaml.Node] = {}
    is_yaml_1_1 = False
    for event in events:
        kind, line = type(event).__name__, event.start_mark.line + 1
        if kind == "DocumentStartEvent":
            if stream.value:
                raise InvalidYamlError(line, "second document; only one is allowed, so remove this ---")
            is_yaml_1_1 = event.version == (1, 1)
        elif kind == "AliasEvent":
            if event.anchor not in anchors:
                advice = 'put text that begins with * in quotes, as in "*"'
                raise InvalidYamlError(line, f"alias (*…) without an anchor (&…); {advice}")
            parents[-1].value.append(anchors[event.anchor])
        elif kind == "ScalarEvent" or kind in _COLLECTIONS:
            node = _create_node(kind, event)
            parents[-1].value.append(node)
            if event.anchor:
                anchors[event.anchor] = node
            if kind in _COLLECTIONS:
                parents.append(node)
        elif kind in {"MappingEndEvent", "SequenceEndEvent"}:
            _close_collection(parents.pop(), event)
    return Document(stream.value[0] if stream.value else None, is_yaml_1_1)


def _create_node(kind: str, event: Any) -> yaml.Node:
    tag = "" if event.tag in {None, "!"} else event.tag
    if kind in _COLLECTIONS:
        return _COLLECTIONS[kind](tag, [], event.start_mark)
    if not is_utf8(event.value):  # ruamel.yaml accepts an escape such as \ud800
        raise InvalidYamlError(
            event.start_mark.line + 1, "escape sequence for half of a surrogate pair; write the character itself"
        )
    return yaml.ScalarNode(tag, event.value, event.start_mark, event.end_mark, event.style)


def _close_collection(collection: yaml.Node, event: Any) -> None:
    collection.end_mark = event.end_mark
    if isinstance(collection, yaml.MappingNode):
        collection.value = list(zip(collection.value[::2], collection.value[1::2], strict=True))


def _convert_error(error: yaml.MarkedYAMLError, text: str) -> InvalidYamlError:
    """Converts a PyYAML error to an InvalidYamlError, adding a suggested fix for common mistakes."""
    mark = error.problem_mark or error.context_mark
    message = "not YAML: " + ", ".join(filter(None, [error.context, error.problem]))
    if mark and "cannot start any token" in message:
        # PyYAML reports this error for a tab, "@", "%" or "`".
        character = text[mark.index]
        message += (
            "; indent with spaces, not tabs"
            if character == "\t"
            else f"; put text that begins with {character} in quotes"
        )
    elif mark and "did not find expected" in message and "{$" in "".join(LINE_BREAK.split(text)[mark.line :][:1]):
        message += "; put text that contains a field in quotes"
    elif "escape code" in message:
        message += "; write the character itself"
    elif match := re.search("alias|anchor|tag", message):
        indicator = _INDICATORS[match[0]]
        message += f'; put text that begins with {indicator} in quotes, as in "{indicator}"'
    return InvalidYamlError(mark.line + 1 if mark else 1, message)
