"""Lossless JSON parsing and serialization. The standard `json` module rounds numbers and drops duplicate keys."""

import json
from collections.abc import Callable, Iterable
from typing import Any, NoReturn

# Longer integers are kept as text, because Python raises an error when converting thousands of digits to an int.
_MAX_INTEGER_DIGITS = 300


class RawNumber:
    """A JSON number kept as `text`, because it would not round-trip through an int or a float."""

    def __init__(self, text: str) -> None:
        self.text = text

    def __eq__(self, other: object) -> bool:
        return isinstance(other, RawNumber) and other.text == self.text

    def __hash__(self) -> int:
        return hash(self.text)

    def __repr__(self) -> str:
        return self.text


class DuplicateKeyDict(dict[str, Any]):
    """A JSON object with duplicate keys. Lookups return the last value, and `pairs` keeps every key-value pair."""

    def __init__(self, pairs: Iterable[tuple[str, Any]]) -> None:
        self.pairs = list(pairs)
        super().__init__(self.pairs)


def read_json(text: str | bytes, *, keep_duplicates: bool = True) -> Any:
    """Parses JSON losslessly. Raises ValueError with a user-facing message that does not quote the input."""
    pairs = _build_object if keep_duplicates else None
    try:
        return json.loads(
            text,
            parse_float=_parse_float,
            parse_int=_parse_int,
            parse_constant=_reject_constant,
            object_pairs_hook=pairs,
        )
    except json.JSONDecodeError as error:
        if error.pos >= len(error.doc.rstrip()):
            raise ValueError("not valid JSON: unexpected end of input") from None
        raise ValueError(f"not valid JSON at character {error.colno} of line {error.lineno}") from None
    except UnicodeDecodeError:
        raise ValueError("not UTF-8 text") from None
    except RecursionError:
        raise ValueError("nested too deeply") from None


def write_json(value: object, *, ensure_ascii: bool = True, default: Callable[[Any], object] | None = None) -> str:
    """Like `json.dumps`, but preserves the numbers and duplicate keys from `read_json`. May raise RecursionError."""

    def write(part: object) -> str:
        match part:
            case RawNumber():
                return part.text
            case dict():
                pairs = part.pairs if isinstance(part, DuplicateKeyDict) else part.items()
                return "{" + ", ".join([f"{encode(str(key))}: {write(item)}" for key, item in pairs]) + "}"
            case list() | tuple():
                return "[" + ", ".join([write(item) for item in part]) + "]"
            case str() | int() | float() | None:
                return encode(part)
        return encode(part) if default is None else write(default(part))

    encode = json.JSONEncoder(ensure_ascii=ensure_ascii).encode
    return write(value)


def _parse_float(text: str) -> float | RawNumber:
    return number if repr(number := float(text)) == text else RawNumber(text)


def _parse_int(text: str) -> int | RawNumber:
    return int(text) if len(text) <= _MAX_INTEGER_DIGITS else RawNumber(text)


def _reject_constant(constant: str) -> NoReturn:
    raise ValueError(f"not valid JSON: {constant} is not allowed")


def _build_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    mapping = dict(pairs)
    return mapping if len(mapping) == len(pairs) else DuplicateKeyDict(pairs)
