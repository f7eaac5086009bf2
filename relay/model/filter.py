"""A destination's `filter` and `success_when`, as parsed by `relay.rules.matching.filter_syntax`."""

from dataclasses import dataclass, field
from decimal import Decimal
from typing import Literal

#: The names and indexes that lead from the top of a payload to one value.
JsonPath = tuple[str | int, ...]


@dataclass(frozen=True, slots=True)
class Exists:
    """Tests whether the payload has a value at `path`, null included. It passes if the answer is `wanted`."""

    path: JsonPath
    wanted: bool


@dataclass(frozen=True, slots=True)
class OneOf:
    """The value is one of these. Numbers are apart from the `others`, since Python takes `True` for 1."""

    path: JsonPath
    numbers: frozenset[Decimal]
    others: frozenset[str | bool | None]


@dataclass(frozen=True, slots=True)
class Comparison:
    """The value is less or greater than a number, or than a text."""

    path: JsonPath
    operator: Literal["lt", "lte", "gt", "gte"]
    bound: Decimal | str


@dataclass(frozen=True, slots=True)
class Prefix:
    """The value is a text that begins with `start`."""

    path: JsonPath
    start: str


@dataclass(frozen=True, slots=True)
class Contains:
    """The whole text contains `substring`. Only `success_when` has this test."""

    substring: str


@dataclass(frozen=True, slots=True)
class Junction:
    """All, any or none of the `parts` hold."""

    kind: Literal["all", "any", "not"]
    parts: tuple["Predicate", ...]


Condition = Exists | OneOf | Comparison | Prefix | Contains
Predicate = Condition | Junction


@dataclass(frozen=True, slots=True)
class Filter:
    """`text` is the filter as JSON. Two filters are equal if their texts are."""

    text: str
    predicate: Predicate = field(compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class ResponseCheck:
    """The setting `success_when`, with its JSON in `text`. If `statuses` is empty, it covers every status."""

    text: str
    predicate: Predicate = field(compare=False, repr=False)
    statuses: frozenset[int] = frozenset()
