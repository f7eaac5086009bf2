"""Values for change data capture. A *capture* is a set of triggers that insert a job for each row change in a table."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

from relay.text.table_names import ColumnName, TableName

#: The destination of jobs for captured rows with an unusable key or tenant. No replica delivers to it. The name must
#: match schema/capture.sql.
ERROR_DESTINATION = "capture-fault"
SHAPES = ("change", "row", "key", "supabase")
#: The suffixes of a capture's topics, as in `order.created`.
EVENTS = ("created", "updated", "deleted")
#: `active`, `disabled` and `replaced` tables have their capture, although only the first sends events. A `lost` table
#: exists without its triggers, a `gone` table does not exist, and a `removed` capture was removed on purpose.
CaptureState = Literal["active", "disabled", "replaced", "lost", "gone", "removed"]
ProblemKind = Literal[
    "lost",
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
    "missed",
    "table_gone",
    "no_subscriber",
    "snapshot_unfinished",
    "omitted",
    "failing",
    "held",
    "unusable",
]


@dataclass(frozen=True, slots=True)
class DeclaredCapture:
    """The arguments of `outbox.capture`, as the `captures` section declares them. `columns` is None for `all`."""

    table: TableName
    topic: str
    columns: tuple[str, ...] | None
    changed: tuple[str, ...] | None = None
    tenant: str | None = None
    shape: str = "change"
    as_text: tuple[str, ...] | None = None


@dataclass(frozen=True, slots=True)
class Link:
    """Leads from a changed row to its documents: `column` equals the column `to`, or else contains a document's key."""

    column: str
    to: ColumnName | None = None


@dataclass(frozen=True, slots=True)
class DeclaredQuery:
    """A query capture, as the `captures` section declares it. Each row of the query's result is a *document*.

    `sources` are the tables whose changes can change a document. The query may also read the tables in `ignored`.
    """

    topic: str
    query: str
    key: str
    sources: Mapping[TableName, tuple[Link, ...]]
    tenant: str | None = None
    as_text: tuple[str, ...] | None = None
    ignored: tuple[TableName, ...] = ()

    @property
    def table(self) -> TableName:
        """The first source, which stands for the capture where a report names one table."""
        return next(iter(self.sources))


type Declared = DeclaredCapture | DeclaredQuery


@dataclass(frozen=True, slots=True)
class QueryShape:
    """What the database has determined about a query.

    `columns` maps each column of the result to its JSON type, if known. `key_origin` is the source column that the key
    is copied from. `code_digest` changes if a view or function that the query uses is redefined.
    """

    search_path: str
    columns: Mapping[str, str | None]
    key_origin: ColumnName | None
    code_digest: str | None


@dataclass(frozen=True, slots=True)
class QueryDefinition:
    """A query capture as it is stored. `removed_columns` were sent by an earlier definition, but not by this one."""

    declared: DeclaredQuery
    shape: QueryShape
    removed_columns: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class QueryRecord:
    """A query capture that exists or existed.

    `login` is the quoted name of the user who applied it. `unwatched` are the sources without working triggers.
    """

    definition: QueryDefinition
    state: CaptureState
    login: str
    unwatched: tuple[TableName, ...] = ()

    @property
    def declared(self) -> DeclaredQuery:
        """The capture as the configuration would declare it."""
        return self.definition.declared

    @property
    def topic(self) -> str:
        """The capture's name."""
        return self.declared.topic

    @property
    def removed_columns(self) -> tuple[str, ...]:
        """The columns that an earlier definition sent, and this one does not."""
        return self.definition.removed_columns


@dataclass(frozen=True, slots=True)
class CaptureDefinition:
    """The arguments of `outbox.capture`, and the table's primary key at the time of that call.

    `table` is a schema-qualified name in SQL syntax. `columns` is None if all columns are captured.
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
class CaptureRecord(CaptureDefinition):
    """A capture that exists or existed, with the options that it has or last had.

    `schema_name` and `table_name` are the unquoted parts of `table`. `removed_columns` are the columns that an earlier
    definition sent, and this one does not. `missed_at` is the end of the latest period without working triggers, unless
    it was dismissed.
    """

    schema_name: str
    table_name: str
    state: CaptureState
    removed_columns: list[str]
    missed_at: datetime | None

    @property
    def declared(self) -> DeclaredCapture:
        """The capture as the configuration would declare it."""
        columns, changed, as_text = (tuple(it) if it else None for it in (self.columns, self.changed, self.as_text))
        table = TableName(self.schema_name, self.table_name)
        return DeclaredCapture(table, self.topic, columns, changed, self.tenant, self.shape, as_text)


type Record = CaptureRecord | QueryRecord


@dataclass(frozen=True, slots=True)
class CaptureSnapshot:
    """The progress of the latest snapshot, which sends a captured table's existing rows.

    `destination` is None if the snapshot is for all subscribers. `sent` is the number of rows sent so far.
    """

    destination: str | None
    sent: int
    started_at: datetime
    stepped_at: datetime
    finished_at: datetime | None


@dataclass(frozen=True, slots=True)
class CaptureWarnings:
    """The warnings about a captured table that come from the system catalog; see capture_warnings.sql."""

    size_warning: str | None
    renamed: bool
    children: list[str]
    subscribed: bool
    unsorted: str | None
    parent: str | None = None
    untracked: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class CaptureProblem:
    """A problem with a capture. `sentence` is the full message, which combines `cause` and `remedy`."""

    kind: ProblemKind
    level: Literal["warning", "fault"]
    sentence: str
    cause: str
    remedy: str


@dataclass(frozen=True, slots=True)
class Capture(CaptureDefinition):
    """A captured table: the arguments of `outbox.capture`, the table's subscribers, and any problems.

    `subscribers` are the destinations that receive at least one of the capture's three topics; `ep.*` stands for tenant
    endpoints. `omitted` counts recent events that were created without their row data. `subscribers`, `snapshots` and
    `omitted` are None for a database user who has only the outbox_producer role. `truncated_at` is the time of the
    latest TRUNCATE that has not been dismissed, and `missed_at` the end of the latest period without working triggers.
    """

    subscribers: list[str] | None
    snapshots: list[CaptureSnapshot] | None
    omitted: int | None
    problems: list[CaptureProblem]
    truncated_at: datetime | None
    missed_at: datetime | None = None

    @property
    def has_triggers(self) -> bool:
        """False if the table has lost its triggers or is gone, so that only the capture's record remains."""
        return all(problem.kind not in ("lost", "table_gone") for problem in self.problems)


@dataclass(frozen=True, slots=True)
class CaptureScan:
    """The progress of a running or finished scan of all of a query capture's documents.

    A `record` scan is the first scan of a capture with a tenant, and sends nothing. A `prune` scan sends the deletes of
    a held comparison. `examined` counts the keys read, and `sent` the events queued. `waits_for` is the receiver whose
    backlog pauses the scan, or "" if there is none.
    """

    kind: Literal["compare", "snapshot", "record", "prune"]
    destination: str | None
    examined: int
    sent: int
    waits_for: str | None
    started_at: datetime
    stepped_at: datetime
    finished_at: datetime | None


@dataclass(frozen=True, slots=True)
class QueryCapture:
    """The state of a query capture.

    `lag_s` is the age of the oldest change that no replica has handled, or 0. `unwatched` lists the sources without
    working triggers, and `unusable` counts the documents that cannot be sent, up to 1,000. `is_held` is true while a
    comparison waits for an operator. `subscribers` is as for a captured table.
    """

    topic: str
    key: str
    tenant: str | None
    sources: list[str]
    unwatched: list[str]
    lag_s: float
    error: str | None
    error_since: datetime | None
    is_held: bool
    unusable: int
    scans: list[CaptureScan]
    subscribers: list[str] | None
    problems: list[CaptureProblem]
