"""The definition of a growth test case, and the sample values for each filter."""

import enum
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field


class GrowthLimit(enum.Enum):
    """The factor by which a case's total cost may grow when the dataset is ten times as large."""

    #: For work on one job, one entity or one page request. An additional index level can double the buffers.
    BOUNDED = 2
    #: For work that has to read all rows, in batches.
    STEPS = 12
    #: For a replica's loops. Their number of steps depends on timing, so only single executions are compared.
    LOOPS = None


@dataclass(frozen=True)
class Case:
    """A command, HTTP request, statement or replica run to measure. `line` may use `incident.Placeholders`.

    A case without a `story` is read-only. Cases with the same `story` run in order, in a copy of the database.
    """

    #: Selects the `Outbox` method that runs the case.
    kind: str
    line: str
    whole: GrowthLimit = GrowthLimit.BOUNDED
    story: str = ""
    #: The request body, or the statement's parameters.
    fields: Mapping[str, object] = field(default_factory=dict, compare=False)
    #: The command's expected exit code.
    code: int = 0
    #: Called with the `Outbox`, either to prepare a command or to run a replica and return its executions.
    script: Callable | None = None
    #: If set, the command gets SIGINT while it is running batches of this statement.
    interrupted_in: str = ""
    #: Whether the case runs only with `--length full`, because it merely tries an additional filter value.
    is_long: bool = field(default=False, compare=False)

    def __str__(self) -> str:
        return " ".join(filter(None, [self.story and f"{self.story}:", self.kind, self.line]))


#: Sample values for each filter. A search for a value that matches few jobs has to scan past all the other jobs.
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
    """Returns a filter's sample values, or `choices` if the filter has none."""
    return _VALUES.get(name.removeprefix("idempotency_")) or tuple(choices)
