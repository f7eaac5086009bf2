"""A captured table, which inserts a job for each change of a row."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

#: Nobody serves this destination. It gets the jobs whose key or tenant is unusable; schema/capture.sql has the name.
ERROR_DESTINATION = "capture-fault"
SHAPES = ("change", "row", "key", "supabase")
#: What follows a capture's topic and a dot.
EVENTS = ("created", "updated", "deleted")
ProblemKind = Literal[
    "disabled",
    "column_gone",
    "key_changed",
    "replaced",
    "topic_shared",
    "renamed",
    "attached",
    "replicated",
    "children",
    "large_values",
    "unsorted_key",
    "truncate_untracked",
    "truncated",
    "no_subscriber",
    "snapshot_unfinished",
    "omitted",
]


@dataclass(frozen=True, slots=True)
class CaptureDefinition:
    """The arguments of `outbox.capture`, and the primary key that the table had at that call.

    `table` is written as in SQL, with its schema. `columns` is None for all columns.
    """

    table: str
    topic: str
    key: list[str]
    columns: list[str] | None
    changed: list[str] | None
    tenant: str | None
    shape: str
    as_text: list[str] | None


@dataclass(frozen=True, slots=True)
class CaptureSnapshot:
    """The last snapshot for `destination`, or for all subscribers if that is None. It has `sent` so many rows."""

    destination: str | None
    sent: int
    started_at: datetime
    stepped_at: datetime
    finished_at: datetime | None


@dataclass(frozen=True, slots=True)
class CaptureWarnings:
    """A row of capture_warnings.sql."""

    size_warning: str | None
    renamed: bool
    children: list[str]
    subscribed: bool
    unsorted: str | None
    parent: str | None = None
    untracked: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class CaptureProblem:
    """What is wrong with a capture, and what to do about it. `sentence` has both `cause` and `remedy`."""

    kind: ProblemKind
    level: Literal["warning", "fault"]
    sentence: str
    cause: str
    remedy: str


@dataclass(frozen=True, slots=True)
class Capture(CaptureDefinition):
    """A captured table: the arguments of `outbox.capture`, who gets its events, and what is wrong with it.

    `subscribers` get at least one of its three topics; `ep.*` stands for the endpoints of tenants. They, the
    `snapshots` and the count of recent events whose row was `omitted` are None for a user who has only outbox_producer.
    `truncated_at` is the time of the latest TRUNCATE that has not been dismissed.
    """

    subscribers: list[str] | None
    snapshots: list[CaptureSnapshot] | None
    omitted: int | None
    problems: list[CaptureProblem]
    truncated_at: datetime | None
