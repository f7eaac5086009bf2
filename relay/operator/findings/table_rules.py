"""The rule that reports a job table in need of VACUUM or REINDEX. Performs no I/O."""

from dataclasses import dataclass
from datetime import datetime

from relay.model.finding import Finding, make_finding
from relay.text.counts import pluralize
from relay.text.times import format_time

#: Bloat below these thresholds is too small to report.
MIN_DEAD_ROWS = 50_000
MIN_INDEX_BYTES = 10_000_000
#: Indexes that use more bytes per row than this are considered bloated. A typical job needs 50 to 150 bytes, and even a
#: job with the longest keys needs less than this limit in half-empty index pages.
MAX_INDEX_BYTES_PER_ROW = 2_500
#: The transaction ID age at which the table is reported. PostgreSQL rejects all writes at about twice this age.
XID_AGE_THRESHOLD = 1_000_000_000

# With a high autovacuum_freeze_max_age, the threshold rises to that setting plus a margin for freezing, but never above
# the age at which PostgreSQL's failsafe vacuum starts.
_FREEZE_MARGIN, _FAILSAFE_AGE = 200_000_000, 1_600_000_000
# Even with PostgreSQL's default settings, autovacuum starts once there is one dead row per 5 live rows.
_LIVE_PER_DEAD = 5
_ROWS_PER_PAGE = 30
# After this many manual vacuums, assume that a scheduled VACUUM has deliberately replaced autovacuum.
_MIN_SCHEDULED_VACUUMS = 10

# Truncation is disabled because it takes an exclusive lock that would block producers.
_VACUUM_COMMAND = "`VACUUM (TRUNCATE false) outbox.job`"


@dataclass(frozen=True, slots=True)
class TableState:
    """The job table's catalog data and statistics; see table_state.sql."""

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
        """Whether the transaction ID age, dead rows or index size are high enough to warrant table_activity.sql."""
        return self.age >= XID_AGE_THRESHOLD or self.dead_rows >= MIN_DEAD_ROWS or self.has_spare_indexes(0)

    def has_spare_indexes(self, transient_rows: int) -> bool:
        """Whether the indexes are bloated: far larger than needed for the table's rows plus `transient_rows`."""
        rows = self.live_rows + self.unsettled_pages * _ROWS_PER_PAGE + transient_rows
        return self.index_bytes >= max(MIN_INDEX_BYTES, rows * MAX_INDEX_BYTES_PER_ROW)


@dataclass(frozen=True, slots=True)
class TableActivity:
    """Recent write activity on the job table, and whether a vacuum is running; see table_activity.sql."""

    busiest_hour: int
    old_changes: int
    vacuum_runs: bool


def aged_table_finding(table: TableState, activity: TableActivity) -> Finding | None:
    """Returns a finding for the table's most urgent problem (wraparound, dead rows, index bloat), or None."""
    if table.age >= min(max(XID_AGE_THRESHOLD, table.freeze_age + _FREEZE_MARGIN), _FAILSAFE_AGE):
        cause = (
            f"the job table is {pluralize(table.age, 'transaction')} old; at about 2,100,000,000, PostgreSQL rejects "
            "all writes to prevent transaction ID wraparound"
        )
        return _finding(cause, "run `VACUUM (FREEZE, TRUNCATE false) outbox.job` as the table's owner")
    if not activity.vacuum_runs and (finding := _dead_rows_finding(table, activity)):
        return finding
    # Allow for the busiest recent hour: the index space that its jobs needed will be reused, so it is not bloat.
    if table.has_spare_indexes(activity.busiest_hour):
        cause = (
            f"the job table's indexes are bloated ({table.index_bytes / 1000000.0:,.0f} MB for "
            f"{pluralize(table.live_rows, 'row')}), and vacuum does not shrink them"
        )
        return _finding(cause, "run `REINDEX TABLE CONCURRENTLY outbox.job` as the table's owner")
    return None


def _dead_rows_finding(table: TableState, activity: TableActivity) -> Finding | None:
    dead = f"the job table has {pluralize(table.dead_rows, 'dead row')}"
    enable_steps = [
        *([] if table.table_allows_it else ["run `ALTER TABLE outbox.job RESET (autovacuum_enabled)`"]),
        *([] if table.server_vacuums else ["set `autovacuum = on` for the server"]),
    ]
    permanent_fix = " and ".join(enable_steps) or "check whether other tables are using all `autovacuum_max_workers`"
    remedy = f"run {_VACUUM_COMMAND} as the table's owner, then {permanent_fix}"
    if enable_steps and table.manual_vacuums < _MIN_SCHEDULED_VACUUMS and table.dead_rows >= MIN_DEAD_ROWS:
        return _finding(f"{dead}, and autovacuum is off", remedy)
    # Count only dead rows that are known to be old. Newer ones may be about to be removed by autovacuum.
    overdue_rows = min(table.dead_rows, activity.old_changes)
    if table.vacuumed_at and overdue_rows >= MIN_DEAD_ROWS + table.live_rows // _LIVE_PER_DEAD:
        return _finding(f"{dead} and has not been vacuumed since {format_time(table.vacuumed_at)}", remedy)
    return None


def _finding(cause: str, remedy: str) -> Finding:
    return make_finding("table_aged", "outbox.job", cause, remedy)
