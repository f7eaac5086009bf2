"""The finding about a job table that needs a VACUUM or a REINDEX. No I/O."""

from dataclasses import dataclass
from datetime import datetime

from relay.model.finding import Finding, make_finding
from relay.text.counts import pluralize
from relay.text.times import format_time

#: Below these sizes, a table is small whatever its state.
MIN_DEAD_ROWS = 50_000
MIN_INDEX_BYTES = 10_000_000
#: A job with the longest keys takes less in half-empty index pages. A usual one takes 50 to 150 bytes.
MAX_INDEX_BYTES_PER_ROW = 2_500
#: PostgreSQL refuses every write at about twice this age.
XID_AGE_THRESHOLD = 1_000_000_000

# A server that freezes late gets time to do so, up to the age at which PostgreSQL's own failsafe begins.
_FREEZING, _FAILSAFE_AGE = 200_000_000, 1_600_000_000
# Even with PostgreSQL's defaults, autovacuum comes when the dead rows are a fifth of the live ones.
_LIVE_PER_DEAD = 5
_ROWS_PER_PAGE = 30
# So many vacuums by hand are taken for a schedule, which replaces autovacuum.
_SCHEDULED = 10

# To truncate the table, vacuum would take a lock that producers wait for.
_VACUUM = "`VACUUM (TRUNCATE false) outbox.job`"


@dataclass(frozen=True, slots=True)
class TableState:
    """The job table in the catalog and the statistics; see table_state.sql."""

    age: int
    freeze_age: int
    server_vacuums: bool
    table_allows_it: bool
    manual_vacuums: int
    vacuumed_at: datetime | None
    live_rows: int
    dead_rows: int
    unsettled_pages: int
    index_bytes: int

    @property
    def is_suspect(self) -> bool:
        """Whether the table can have the finding, so that table_activity.sql is worth running."""
        return self.age >= XID_AGE_THRESHOLD or self.dead_rows >= MIN_DEAD_ROWS or self.has_spare_indexes(0)

    def has_spare_indexes(self, passing_rows: int) -> bool:
        """Whether the indexes are far larger than the table's rows need, together with `passing_rows` more."""
        rows = self.live_rows + self.unsettled_pages * _ROWS_PER_PAGE + passing_rows
        return self.index_bytes >= max(MIN_INDEX_BYTES, rows * MAX_INDEX_BYTES_PER_ROW)


@dataclass(frozen=True, slots=True)
class TableActivity:
    """How many jobs the replicas have changed, and whether a vacuum is under way; see table_activity.sql."""

    busiest_hour: int
    old_changes: int
    vacuum_runs: bool


def aged_table_finding(table: TableState, use: TableActivity) -> Finding | None:
    """Returns the finding with the most urgent of its causes; None for a healthy table."""
    if table.age >= min(max(XID_AGE_THRESHOLD, table.freeze_age + _FREEZING), _FAILSAFE_AGE):
        cause = (
            f"the job table is {pluralize(table.age, 'transaction')} old; at about 2,100,000,000, PostgreSQL rejects "
            "all writes to prevent transaction ID wraparound"
        )
        return _finding(cause, "run `VACUUM (FREEZE, TRUNCATE false) outbox.job` as the table's owner")
    if not use.vacuum_runs and (found := _unvacuumed(table, use)):
        return found
    # Space that a recent hour has needed will be used again, whether or not its jobs were kept.
    if table.has_spare_indexes(use.busiest_hour):
        cause = (
            f"the job table's indexes are bloated ({table.index_bytes / 1000000.0:,.0f} MB for "
            f"{pluralize(table.live_rows, 'row')}), and vacuum does not shrink them"
        )
        return _finding(cause, "run `REINDEX TABLE CONCURRENTLY outbox.job` as the table's owner")
    return None


def _unvacuumed(table: TableState, use: TableActivity) -> Finding | None:
    dead = f"the job table has {pluralize(table.dead_rows, 'dead row')}"
    switches = [
        *([] if table.table_allows_it else ["run `ALTER TABLE outbox.job RESET (autovacuum_enabled)`"]),
        *([] if table.server_vacuums else ["set `autovacuum = on` for the server"]),
    ]
    lasting = " and ".join(switches) or "check whether other tables are using all `autovacuum_max_workers`"
    remedy = f"run {_VACUUM} as the table's owner, then {lasting}"
    if switches and table.manual_vacuums < _SCHEDULED and table.dead_rows >= MIN_DEAD_ROWS:
        return _finding(f"{dead}, and autovacuum is off", remedy)
    # The dead rows alone may be seconds old, with autovacuum about to come.
    overdue_rows = min(table.dead_rows, use.old_changes)
    if table.vacuumed_at and overdue_rows >= MIN_DEAD_ROWS + table.live_rows // _LIVE_PER_DEAD:
        return _finding(f"{dead} and has not been vacuumed since {format_time(table.vacuumed_at)}", remedy)
    return None


def _finding(cause: str, remedy: str) -> Finding:
    return make_finding("table_aged", "outbox.job", cause, remedy)
