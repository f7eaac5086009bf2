"""Reads a YAML file into plain Python values, and records the line number of every key."""

import json
import re
from collections.abc import Container
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

from ruamel.yaml.error import StreamMark
from ruamel.yaml.nodes import MappingNode, Node, ScalarNode, SequenceNode

from relay.config.errors import ConfigOrigin, KeyPath, KeyProblem, is_in_body, is_in_filter, is_in_query, is_in_schema
from relay.config.secrets import is_utf8
from relay.config.yaml_ambiguities import ValueKind, ambiguity_warning, value_kind
from relay.config.yaml_parser import INVALID_ESCAPE, InvalidYamlError, Limits, line_at, parse
from relay.config.yaml_scalars import TAG_PREFIX, ScalarValue, lost_digits_message, scalar_value
from relay.errors import ConfigError

MAX_BYTES = 1 << 20
MAX_NODES = 200_000
MAX_DEPTH = 20
#: The maximum total length of all keys and values after aliases are expanded.
MAX_CHARACTERS = 16 << 20
_MAX_AMBIGUITIES = 100
# The tags that a mapping and a list may have.
_MAP_TAGS, _SEQ_TAGS = (("", f"{TAG_PREFIX}{name}") for name in ("map", "seq"))
# Matches the colon between a key and its value, including any preceding spaces and comments.
_COLON = re.compile(r"(\s|#.*+)*+:")
_SCHEMA_BOUNDS = frozenset({"minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"})
_EXPECTED_SETTINGS = "the file must be a mapping of settings, such as `destinations:`"
_EXPECTED_FILTER = "expected a filter, such as {path: $.total, gte: 100}"
EXPECTED_SCHEMA = "expected a JSON Schema, such as {type: object, properties: {...}}"


def read_text(path: Path, *, too_large: str = "this is not a relay configuration") -> str:
    """Returns the file's text, without a byte order mark.

    Raises ConfigError if the file cannot be read, is over 1 MiB, or is not UTF-8, UTF-16 or UTF-32. `too_large` is
    the advice for a file over the limit.
    """
    try:
        with path.open("rb") as stream:
            data = stream.read(MAX_BYTES + 1)
    except OSError as error:
        raise ConfigError(f"{path}: cannot be read: {error.strerror}") from None
    if len(data) > MAX_BYTES:
        raise ConfigError(f"{path}: over {MAX_BYTES} bytes; {too_large}")
    try:
        # YAML and JSON specify the same encodings, and this is how `json.loads` decodes bytes.
        return data.decode(json.detect_encoding(data)).lstrip("\ufeff")
    except UnicodeDecodeError as error:
        before = error.object[: error.start].decode(error.encoding)
        line = line_at(before, len(before))
        raise ConfigError(f"{path}:{line}: not {error.encoding.upper()} text; save it as UTF-8") from None


def parse_mapping(
    file: str, text: str, known_keys: Container[str], *, is_filter: bool = False, is_schema: bool = False
) -> tuple[dict[str, Any], ConfigOrigin]:
    """Parses `text` as a YAML mapping, and returns it with its keys' line numbers. Empty text gives an empty mapping.

    Raises ConfigError for invalid YAML, a root that is not a mapping, duplicate or non-string keys, unknown tags, and
    excessive alias expansion. Errors quote only keys, because a value may be a secret. Only `known_keys` may appear
    without a colon. With `is_filter` or `is_schema`, the text is a payload filter or a JSON Schema instead of a
    configuration file.
    """
    try:
        document = parse(text, Limits(MAX_DEPTH, MAX_NODES))
        node = document.root
        if node is None or (isinstance(node, ScalarNode) and not node.style and not node.value):
            return {}, ConfigOrigin(file)
        if not isinstance(node, MappingNode) or node.tag not in _MAP_TAGS:
            expected = _EXPECTED_FILTER if is_filter else EXPECTED_SCHEMA if is_schema else _EXPECTED_SETTINGS
            raise InvalidYamlError(_line(node), expected)
        reader = _Reader(text, known_keys, is_yaml_1_1=document.is_yaml_1_1, is_filter=is_filter, is_schema=is_schema)
        content = reader.mapping(node, ())
    except InvalidYamlError as error:
        raise ConfigError(f"{file}:{error.line}: {error.message}") from None
    origin = ConfigOrigin(file, reader.lines)
    if reader.problems:
        raise origin.error(reader.problems)
    return content, replace(origin, warnings=tuple(map(origin.format_problem, reader.ambiguities)))


class _Reader:
    """Converts nodes to plain values in one pass, following aliases. Fills `lines`, `problems` and `ambiguities`."""

    def __init__(
        self, text: str, known_keys: Container[str], *, is_yaml_1_1: bool, is_filter: bool, is_schema: bool
    ) -> None:
        self.lines: dict[KeyPath, int] = {}
        self.problems: list[KeyProblem] = []
        self.ambiguities: list[KeyProblem] = []
        self._text = text
        self._known_keys = known_keys
        self._is_yaml_1_1 = is_yaml_1_1
        self._is_filter = is_filter
        self._is_json = is_filter or is_schema
        self._nodes = 0
        self._characters = 0
        # The ids of all nodes visited so far, and of the current node's ancestors (to detect alias cycles).
        self._visited: set[int] = set()
        self._ancestors: list[int] = []
        self._checked: set[tuple[int, ValueKind]] = set()

    def mapping(self, node: MappingNode, path: KeyPath, depth: int = 0) -> dict[str, Any]:
        """Converts a mapping node to a dict. Merge keys (`<<`) are applied first, so explicit keys override them."""
        self._count_node(node, depth)
        content: dict[str, Any] = {}
        for key, value in node.value:
            if _is_merge_key(key):
                for merged in reversed(value.value if isinstance(value, SequenceNode) else [value]):
                    if isinstance(merged, MappingNode):
                        content |= self.mapping(merged, path, depth + 1)
                    else:
                        self.problems.append(KeyProblem((*path, "<<"), "merges a value that is not a mapping"))
        seen: dict[str, int] = {}
        for key, value in node.value:
            self._check_text(key)
            if value.start_mark.index == value.end_mark.index:
                self._locate_empty_value(key, value, path)
            name = "<<" if _is_merge_key(key) else self._key_name(key, path)
            key_path: KeyPath = (*path, name)
            self.lines[key_path] = _line(key)
            if name in seen:
                self.problems.append(
                    KeyProblem(key_path, f"duplicate key, first on line {seen[name]}; remove one of the two")
                )
            seen.setdefault(name, _line(key))
            if not _is_merge_key(key):
                content[name] = self._convert(value, key_path, depth + 1)
        return content

    def _convert(self, node: Node, path: KeyPath, depth: int) -> Any:
        if isinstance(node, MappingNode):
            self._check_tag(node, _MAP_TAGS, path)
            return self.mapping(node, path, depth)
        self._count_node(node, depth)
        if isinstance(node, SequenceNode):
            self._check_tag(node, _SEQ_TAGS, path)
            for index, item in enumerate(node.value):
                self.lines[*path, index] = _line(item)
            return [self._convert(item, (*path, index), depth + 1) for index, item in enumerate(node.value)]
        self._check_text(node)
        return self._scalar(cast("ScalarNode", node), path)

    def _scalar(self, node: ScalarNode, path: KeyPath) -> ScalarValue:
        try:
            value = scalar_value(node, is_yaml_1_1=self._is_yaml_1_1)
        except ValueError as error:
            self.problems.append(KeyProblem(path, str(error)))
            return None
        # If parsing dropped digits from a number, a filter would discard the wrong jobs and a body would send the wrong
        # number, so both report an error. In other settings, the number may be intended, so they only warn.
        if (self._is_filter or is_in_filter(path) or is_in_body(path)) and (
            problem := lost_digits_message(str(node.value), value)
        ):
            self.problems.append(KeyProblem(path, problem))
            return None
        # Generators write the limits of other number types as a schema's bounds, where rounding is harmless.
        if not (type(value) is float and path[-1] in _SCHEMA_BOUNDS and (self._is_json or is_in_schema(path))):
            self._warn_if_ambiguous(node, value, path)
        return value

    def _warn_if_ambiguous(self, node: ScalarNode, value: ScalarValue, path: KeyPath) -> None:
        """Warns if YAML probably misparsed the scalar, at most once per scalar.

        A YAML alias can reuse the scalar in settings that accept different kinds of value, so each kind is checked.
        """
        kind = ValueKind.JSON if self._is_json else value_kind(path)
        if (id(node), kind) in self._checked or len(self.ambiguities) >= _MAX_AMBIGUITIES:
            return
        self._checked.add((id(node), kind))
        if warning := ambiguity_warning(node, value, path, self._text, kind):
            self.ambiguities.append(KeyProblem(path, warning))
            self._checked.update((id(node), any_kind) for any_kind in ValueKind)

    def _key_name(self, key: Node, path: KeyPath) -> str:
        """Returns the key as text, or "?" for a key that is a list or a mapping."""
        if not isinstance(key, ScalarNode):
            self._reject_key(key, (*path, "?"))
            return "?"
        try:
            value = scalar_value(key, is_yaml_1_1=self._is_yaml_1_1)
        except ValueError:
            value = None
        if not isinstance(value, str):
            self._reject_key(key, (*path, key.value))
        return str(key.value)

    def _reject_key(self, key: Node, path: KeyPath) -> None:
        self.lines.setdefault(path, _line(key))
        self.problems.append(KeyProblem(path, f'a key must be text: put it in quotes, as in "{path[-1]}"'))

    def _check_tag(self, node: SequenceNode | MappingNode, tags: tuple[str, ...], path: KeyPath) -> None:
        if node.tag not in tags:
            self.problems.append(KeyProblem(path, "unsupported tag (!…); remove it"))

    def _locate_empty_value(self, key: Node, value: Node, path: KeyPath) -> None:
        """Positions an empty value after its colon, and rejects a key without a colon, such as `c` in `{a: b, c}`.

        ruamel.yaml positions the value at the next token, which would hide the comment in `channel: #ops`. The error
        omits the key, because the key may be the rest of a password that contains a comma.
        """
        if colon := _COLON.match(self._text, key.end_mark.index):
            value.start_mark = value.end_mark = StreamMark(None, colon.end(), key.end_mark.line, 0)
        elif not (isinstance(key, ScalarNode) and key.value in self._known_keys and not is_in_body(path)):
            culprit = "a field or a comma" if is_in_body(path) or is_in_query(path) else "a comma"
            raise InvalidYamlError(_line(key), f"key without a colon; put text that contains {culprit} in quotes")

    def _count_node(self, node: Node, depth: int) -> None:
        line = _line(node)
        if id(node) in self._ancestors[:depth]:
            raise InvalidYamlError(line, f"alias (*…) inside its own anchor on line {line}; write out the value")
        self._ancestors[depth:] = [id(node)]
        self._nodes += 1
        if self._nodes > MAX_NODES or depth > MAX_DEPTH:
            limits = Limits(MAX_DEPTH, MAX_NODES).message
            is_alias = id(node) in self._visited
            raise InvalidYamlError(
                line, f"aliases (*…) expand to {limits}; write out the values" if is_alias else limits
            )
        self._visited.add(id(node))

    def _check_text(self, node: Node) -> None:
        if not isinstance(node, ScalarNode):
            return
        if not is_utf8(node.value):  # ruamel.yaml accepts an escape such as \ud800
            raise InvalidYamlError(_line(node), INVALID_ESCAPE)
        self._characters += len(node.value)
        if self._characters > MAX_CHARACTERS:
            limit = f"{MAX_CHARACTERS >> 20} MiB"
            raise InvalidYamlError(
                _line(node), f"aliases (*…) expand to more than {limit} of text; use fewer aliases or shorter values"
            )


def _line(node: Node) -> int:
    return int(node.start_mark.line) + 1


def _is_merge_key(key: Node) -> bool:
    is_plain = isinstance(key, ScalarNode) and not key.style and not key.tag
    return (is_plain and key.value == "<<") or key.tag == f"{TAG_PREFIX}merge"
