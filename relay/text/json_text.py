"""Reads and writes JSON without changing it. `json` alone rounds numbers, and drops all but one of equal keys."""

import json
from collections.abc import Callable, Iterable
from typing import Any, NoReturn

# Python refuses to convert an integer of thousands of digits.
_LONGEST_INTEGER = 300


class RawNumber:
    """A number that neither an int nor a float would write as its `text` again."""

    def __init__(self, text: str) -> None:
        self.text = text

    def __eq__(self, other: object) -> bool:
        return isinstance(other, RawNumber) and other.text == self.text

    def __hash__(self) -> int:
        return hash(self.text)

    def __repr__(self) -> str:
        return self.text


class DuplicateKeyDict(dict[str, Any]):
    """An object that has a key more than once. The last value counts, and `pairs` has all."""

    def __init__(self, pairs: Iterable[tuple[str, Any]]) -> None:
        self.pairs = list(pairs)
        super().__init__(self.pairs)


def read_json(text: str | bytes, *, keep_duplicates: bool = True) -> Any:
    """Returns the value. Raises ValueError with a sentence for the author, which quotes nothing."""
    pairs = _object if keep_duplicates else None
    try:
        return json.loads(text, parse_float=_float, parse_int=_int, parse_constant=_refuse, object_pairs_hook=pairs)
    except json.JSONDecodeError as error:
        if error.pos >= len(error.doc.rstrip()):
            raise ValueError("not valid JSON: unexpected end of input") from None
        raise ValueError(f"not valid JSON at character {error.colno} of line {error.lineno}") from None
    except UnicodeDecodeError:
        raise ValueError("not UTF-8 text") from None
    except RecursionError:
        raise ValueError("nested too deeply") from None


def write_json(value: object, *, ensure_ascii: bool = True, default: Callable[[Any], object] | None = None) -> str:
    """Returns what `json.dumps` does, with what `read_json` has read as it was written. Raises RecursionError."""

    def write(part: object) -> str:
        match part:
            case RawNumber():
                return part.text
            case dict():
                pairs = part.pairs if isinstance(part, DuplicateKeyDict) else part.items()
                return "{" + ", ".join([f"{encode(str(key))}: {write(each)}" for key, each in pairs]) + "}"
            case list() | tuple():
                return "[" + ", ".join([write(each) for each in part]) + "]"
            case str() | int() | float() | None:
                return encode(part)
        return encode(part) if default is None else write(default(part))

    encode = json.JSONEncoder(ensure_ascii=ensure_ascii).encode
    return write(value)


def _float(text: str) -> float | RawNumber:
    return number if repr(number := float(text)) == text else RawNumber(text)


def _int(text: str) -> int | RawNumber:
    return int(text) if len(text) <= _LONGEST_INTEGER else RawNumber(text)


def _refuse(constant: str) -> NoReturn:
    raise ValueError(f"not valid JSON: {constant} is not allowed")


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    return found if len(found) == len(pairs) else DuplicateKeyDict(pairs)
