"""What a case is, and the values that each filter is tried with."""

import enum
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field


class GrowthLimit(enum.Enum):
    """How many times as much all statements of a case may cost beside an incident of ten times the size."""

    #: One job, one entity or one request of a page. An index that gains a level explains up to twice the buffers.
    BOUNDED = 2
    #: Work that needs all rows.
    STEPS = 12
    #: The number of a replica's steps depends on the clock, so only single executions are compared.
    LOOPS = None


@dataclass(frozen=True)
class Case:
    """A command, a request or a run of a replica. `line` may have the placeholders of `Names`.

    A case without a `story` changes nothing. The cases of a story run in their order, in a copy of the database.
    """

    #: The method of `Outbox` that runs it.
    kind: str
    line: str
    whole: GrowthLimit = GrowthLimit.BOUNDED
    story: str = ""
    #: The body of a request.
    fields: Mapping[str, object] = field(default_factory=dict, compare=False)
    #: The exit code of a command.
    code: int = 0
    #: Gets the `Outbox`. It prepares a command, or runs a replica and returns its executions.
    script: Callable | None = None
    #: The statement during whose steps a command gets SIGINT.
    interrupted_in: str = ""
    #: Whether only `--length full` runs it, since it tries a further value of a filter.
    is_long: bool = field(default=False, compare=False)

    def __str__(self) -> str:
        return " ".join(filter(None, [self.story and f"{self.story}:", self.kind, self.line]))


#: By the name of a filter. A search for a value that few jobs match has to pass all the others.
_VALUES = {
    "destination": ("billing", "search", "{down}"),
    "endpoint": ("{down}", "{quiet}"),
    "tenant": ("acme", "globex"),
    "topic": ("order.shipped",),
    "entity": ("one",),
    "since": ("1h",),
    "until": ("12h",),
    "error": ("422",),
    "exact_error": ("answered 422",),
    "key": ("key-new", "none"),
    "payload": ("$.order == 0",),
    "limit": ("10",),
    "period": ("7d",),
    "search": ("acme",),
    "name": ("timer-1",),
    "job": ("{dead}",),
    "q": ("{dead}", "key-new", "one", "acme", "{down}", "none"),
    "discard_reason": ("expired", "filtered"),
}


def filter_values(name: str, choices: Iterable[str] = ()) -> tuple[str, ...]:
    """Returns the values for a filter; none for one that this file does not know."""
    return _VALUES.get(name.removeprefix("idempotency_")) or tuple(choices)
