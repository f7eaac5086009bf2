"""Reads a body from the plain values of YAML: JSON whose texts may have fields.

    text  = any of: a character other than a brace, {{, }}, field
    field = {NAME} | {PATH} | {NAME|JSON} | {PATH|JSON}

The JSON after the bar is the field's default. The result is finished JSON with gaps, so its structure is settled before
any job is seen.
"""

import json
import math
import re
from collections.abc import Iterator
from dataclasses import replace
from itertools import groupby

from relay.model.body import BodyField, BodySecret, BodyTemplate, PathTree
from relay.rules.matching import json_path
from relay.rules.matching.filter_syntax import MAX_TEXT_LENGTH, Location
from relay.text.json_text import read_json, write_json

FIELD_NAMES = (
    "topic",
    "sequence",
    "entity_key",
    "entity_id",
    "entity_key_sha256",
    "tenant",
    "database",
    "idempotency_key",
    "idempotency_key_sha256",
    "payload_text",
)
MAX_FIELDS = 200
#: The largest payload fits as `{payload_text}`, although its escapes can double it.
MAX_BODY_BYTES = 4 << 20
#: What people see in place of a secret.
REDACTED = "[withheld]"

_PLAIN = re.compile(r"(?:[^{}]|\{\{|\}\})*+")
_NAME = re.compile(r"\w*")
_DOUBLED = re.compile(r"(?<!\{)\{\{ *([^{} ]+) *\}\}")
_BAR = re.compile(r" *\| *")
_END = re.compile(r" *\}")
_BRACES = "write {{ and }} for literal braces"
_encode = json.JSONEncoder(ensure_ascii=False).encode
_skip_value = json.JSONDecoder().raw_decode

_Part = str | BodyField | BodySecret


class BodySyntaxError(ValueError):
    """What is wrong with the part of a body at `place`."""

    def __init__(self, location: Location, sentence: str) -> None:
        super().__init__(sentence)
        self.location = location


def parse_body(written: object) -> BodyTemplate:
    """Returns the body. A value of `written` may be a BodySecret. Raises BodySyntaxError."""
    parts: list[bytes | BodyField | BodySecret] = []
    for _, group in groupby(_bounded(_parts(written, ())), key=type):
        run = list(group)
        if texts := [each for each in run if isinstance(each, str)]:
            parts.append("".join(texts).encode())
        parts += [each for each in run if not isinstance(each, str)]
    fields = [each for each in parts if isinstance(each, BodyField)]
    paths: PathTree = {}
    for each in fields:
        level = paths
        for step in each.path or ():
            level = level.setdefault(step, {})
    return BodyTemplate(tuple(parts), write_json(written, ensure_ascii=False, default=lambda _secret: REDACTED), paths)


def required_fields(body: BodyTemplate) -> list[str]:
    """Returns the names of a body's fields that have no default."""
    return [each.name for each in body.parts if isinstance(each, BodyField) and each.default is None]


def is_one_field(body: BodyTemplate) -> bool:
    """Whether the whole body is the value of one field."""
    return [type(each) for each in body.parts] == [BodyField]


def double_braced_fields(body: BodyTemplate) -> list[str]:
    """Returns the fields that stand in doubled braces, as other template languages have them, and so are none."""
    return [found[1] for found in _DOUBLED.finditer(body.text) if found[1].startswith("$") or found[1] in FIELD_NAMES]


def payload_fields(body: BodyTemplate) -> list[str]:
    """Returns the names of a body's fields that read the payload."""
    names = (each.name for each in body.parts if isinstance(each, BodyField))
    return [name for name in names if name.startswith(("$", "payload_"))]


def _bounded(parts: Iterator[_Part]) -> Iterator[_Part]:
    """Yields the parts, and raises BodySyntaxError as soon as they are too many for any job."""
    fields = size = 0
    for part in parts:
        if isinstance(part, BodyField):
            fields += 1
        else:
            size += len((part if isinstance(part, str) else _encode(part.text)).encode())
        if fields > MAX_FIELDS:
            raise BodySyntaxError((), f"more than {MAX_FIELDS} fields; one path can insert a whole object")
        if size > MAX_BODY_BYTES:
            raise BodySyntaxError(
                (), f"exceeds {MAX_BODY_BYTES >> 20} MiB before any job values are inserted; make it smaller"
            )
        yield part


def _parts(written: object, place: Location) -> Iterator[_Part]:
    match written:
        case dict():
            yield from _object(written, place)
        case list():
            yield "["
            for index, each in enumerate(written):
                yield "," if index else ""
                yield from _parts(each, (*place, index))
            yield "]"
        case str():
            yield from _string(_split(written, place))
        case BodySecret():
            yield written
        case float() if not math.isfinite(written):
            raise BodySyntaxError(place, "JSON does not support infinity or NaN; quote it if it is text")
        case _:
            yield _encode(written)


def _object(written: dict[str, object], place: Location) -> Iterator[_Part]:
    # Helm writes {topic} without quotes in this form.
    if list(written.values()) == [None] and any(key in FIELD_NAMES or key.startswith("$.") for key in written):
        raise BodySyntaxError(place, 'YAML reads a field without quotes as a mapping; quote it, as in "{topic}"')
    yield "{"
    for index, (key, value) in enumerate(written.items()):
        pieces = _split(key, (*place, key))
        if any(isinstance(each, BodyField) for each in pieces):
            raise BodySyntaxError((*place, key), f"a key cannot contain a field; {_BRACES}")
        yield "," if index else ""
        yield from _string(pieces)
        yield ":"
        yield from _parts(value, (*place, key))
    yield "}"


def _string(pieces: list[str | BodyField]) -> Iterator[_Part]:
    if len(pieces) == 1 and isinstance(pieces[0], BodyField):
        yield replace(pieces[0], in_string=False)
        return
    yield '"'
    yield from (_encode(each)[1:-1] if isinstance(each, str) else each for each in pieces)
    yield '"'


def _split(text: str, place: Location) -> list[str | BodyField]:
    """Returns the fields of a text, and what stands between them."""
    if re.search(r"[\ud800-\udfff]", text):
        raise BodySyntaxError(place, "has half of a surrogate pair; write the character itself")
    pieces, position = list[str | BodyField](), 0
    while position < len(text):
        if (plain := _PLAIN.match(text, position)) and plain[0]:
            pieces.append(plain[0].replace("{{", "{").replace("}}", "}"))
            position = plain.end()
            continue
        try:
            found, position = _field(text, position)
        except ValueError as error:
            raise BodySyntaxError(place, f"at character {position + 1}: {error}") from None
        pieces.append(found)
    return pieces


def _field(text: str, brace: int) -> tuple[BodyField, int]:
    """Returns the field that begins with the brace at this position, and the position after it. Raises ValueError."""
    if text[brace] == "}":
        raise ValueError(f"unmatched closing brace; {_BRACES}")
    start, path, default = brace + 1, None, None
    if text.startswith("$", start):
        path, position = json_path.parse_path(text, start)
    else:
        position = found.end() if (found := _NAME.match(text, start)) else start
    name = text[start:position]
    if path is None and name not in FIELD_NAMES:
        known = ", ".join(f"{{{each}}}" for each in FIELD_NAMES)
        raise ValueError(f"unknown field; the fields are paths such as {{$.total}}, and {known}; {_BRACES}")
    if len(name) > MAX_TEXT_LENGTH:
        raise ValueError(f"the path is longer than {MAX_TEXT_LENGTH} characters")
    if bar := _BAR.match(text, position):
        default, position = _default(text, bar.end())
    if (end := _END.match(text, position)) is None:
        is_bad_path = path is not None and default is None and position < len(text)
        raise ValueError(json_path.SYNTAX_HINT if is_bad_path else "the field does not end with }")
    return BodyField(name, path, default, in_string=True), end.end()


def _default(text: str, start: int) -> tuple[str, int]:
    try:
        _, end = _skip_value(text, start)
        read_json(text[start:end])  # refuses NaN
    except (ValueError, RecursionError):
        raise ValueError('expected a default in JSON after |, as in {$.note|"none"} or {tenant|null}') from None
    return text[start:end], end
