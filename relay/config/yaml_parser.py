"""Parses YAML text into PyYAML's nodes, which know their line. No error quotes a value, since it may be a secret.

PyYAML's composer, resolver and constructor are not used: they refuse an anchor's name that is used again, read `no` as
false, convert dates, and silently keep the last of two equal keys.

libyaml is fast, but knows only the syntax of YAML 1.1. Where it stops at syntax that YAML 1.2 added, ruamel.yaml parses
the text instead, which takes twenty times as long.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import yaml

from relay.config.secrets import is_utf8

#: The fallback, for a PyYAML that was built without libyaml, is pure Python and takes twenty times as long.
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
    """The document cannot be read: the line, and a sentence that says why."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line
        self.message = message


@dataclass(frozen=True, slots=True)
class Document:
    """The root node, None if the text has no document; and whether the text declares `%YAML 1.1`."""

    root: yaml.Node | None
    is_yaml_1_1: bool


def parse(text: str) -> Document:
    """Return the text's only document; raises InvalidYamlError."""
    if control := _CONTROL.search(text):
        raise InvalidYamlError(
            line_at(text, control.start()), "control character; write it as an escape in double quotes"
        )
    lines = LINE_BREAK.split(text)
    _check_version(lines)
    try:
        return _composed(yaml.parse(text, LOADER))
    except yaml.MarkedYAMLError as error:
        refusal = _explained(error, text)
    if any(_ONLY_YAML_1_2.search(line) for line in lines[refusal.line - 1 : refusal.line]):
        return _composed(_yaml_1_2_events(text, refusal))
    raise refusal


def line_at(text: str, index: int) -> int:
    """Return the number of the line that has the character at `index`."""
    return len(LINE_BREAK.findall(text, 0, index)) + 1


def _check_version(lines: list[str]) -> None:
    for number, line in enumerate(lines, 1):
        if line.startswith("%YAML") and not _VERSION.fullmatch(line):
            raise InvalidYamlError(number, "unsupported version, only %YAML 1.1 and 1.2 are allowed; remove this line")
        if line.strip() and not line.lstrip().startswith(("%", "#")):
            return


def _yaml_1_2_events(text: str, refusal: InvalidYamlError) -> Iterator[Any]:
    """Yield the events of ruamel.yaml's parser. Its errors quote the text, so libyaml's `refusal` stands for them."""
    from ruamel.yaml import YAML  # noqa: PLC0415 - few files need it

    try:
        yield from YAML(typ="safe", pure=True).parse(text)
    except Exception as error:  # noqa: BLE001 - it also raises ValueError, OverflowError and AssertionError
        mark = getattr(error, "problem_mark", None)
        if mark and mark.line + 1 > refusal.line:
            raise InvalidYamlError(mark.line + 1, "not YAML, on this line or the one before") from None
        raise refusal from None


def _composed(events: Iterable[Any]) -> Document:
    """Return the document of either parser's events, whose classes have the same names and attributes.

    A node without a tag has an empty one. An alias stands for the latest node with that anchor.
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
            node = _node(kind, event)
            parents[-1].value.append(node)
            if event.anchor:
                anchors[event.anchor] = node
            if kind in _COLLECTIONS:
                parents.append(node)
        elif kind in {"MappingEndEvent", "SequenceEndEvent"}:
            _close(parents.pop(), event)
    return Document(stream.value[0] if stream.value else None, is_yaml_1_1)


def _node(kind: str, event: Any) -> yaml.Node:
    tag = "" if event.tag in {None, "!"} else event.tag
    if kind in _COLLECTIONS:
        return _COLLECTIONS[kind](tag, [], event.start_mark)
    if not is_utf8(event.value):  # ruamel.yaml accepts an escape such as \ud800
        raise InvalidYamlError(
            event.start_mark.line + 1, "escape sequence for half of a surrogate pair; write the character itself"
        )
    return yaml.ScalarNode(tag, event.value, event.start_mark, event.end_mark, event.style)


def _close(collection: yaml.Node, event: Any) -> None:
    collection.end_mark = event.end_mark
    if isinstance(collection, yaml.MappingNode):
        collection.value = list(zip(collection.value[::2], collection.value[1::2], strict=True))


def _explained(error: yaml.MarkedYAMLError, text: str) -> InvalidYamlError:
    """Return PyYAML's error with its line and, for the common mistakes, what to do."""
    mark = error.problem_mark or error.context_mark
    sentence = "not YAML: " + ", ".join(filter(None, [error.context, error.problem]))
    if mark and "cannot start any token" in sentence:
        # The character is a tab, @, % or `.
        character = text[mark.index]
        sentence += (
            "; indent with spaces, not tabs"
            if character == "\t"
            else f"; put text that begins with {character} in quotes"
        )
    elif mark and "did not find expected" in sentence and "{$" in "".join(LINE_BREAK.split(text)[mark.line :][:1]):
        sentence += "; put text that contains a field in quotes"
    elif "escape code" in sentence:
        sentence += "; write the character itself"
    elif found := re.search("alias|anchor|tag", sentence):
        indicator = _INDICATORS[found[0]]
        sentence += f'; put text that begins with {indicator} in quotes, as in "{indicator}"'
    return InvalidYamlError(mark.line + 1 if mark else 1, sentence)
