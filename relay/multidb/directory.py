"""The list of databases to serve: a single database, or those in `databases.named` and `databases.listed`."""

from collections import defaultdict
from collections.abc import Callable, Mapping
from weakref import WeakSet

from relay.config import Settings
from relay.config.multidb import section as databases
from relay.config.multidb.list_validation import MAX_ROWS, ListedRow, ValidatedRows, list_error, validate_rows
from relay.config.multidb.section import ListedDatabases
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.database.connection.pool import Database
from relay.errors import NotFoundError
from relay.multidb.listing import read_list

_EMPTY = (
    "the list has become empty or has no valid row, which is usually a mistake, so the previous databases stay in "
    "use; if this is intentional, restart the replicas"
)
_NONE_LEFT = (
    "the list has no valid row and no database is named, so the previous databases stay in use; add a row or fix the "
    "configuration; if this is intentional, restart the replicas"
)


class Directory:
    """The configured databases as of the last `refresh`. `settings` returns the current settings.

    The previous databases stay in use if the `databases.listed` query fails or suddenly returns no rows, or if new
    settings would leave no database at all. A database whose row has become invalid keeps its previous address.
    """

    def __init__(self, settings: Callable[[], Settings]) -> None:
        self._settings = settings
        self._rows: Mapping[str, ListedRow] = {}
        # The `databases.listed` settings that were in effect when `_rows` was read.
        self._read_with = settings().databases.listed
        self._built_from = settings(), self._read_with, list[ListedRow]()
        self._none_left = False
        #: Each database's settings by name, with `databases.named` first. In single-database mode, the name is "". The
        #: mapping is replaced rather than mutated, so any thread may read it.
        self.members: Mapping[str, DatabaseSection] = self._build_members()
        #: The error that made the last result of the list query unusable, or None.
        self.list_error: str | None = None
        #: Validation errors for individual rows of the last usable list, by database name. The names are unvalidated
        #: and may contain any text.
        self.row_errors: Mapping[str, str] = {}
        #: The dashboard's and portal's pools by database name, so that a replica can recycle them after a switchover.
        self.web_pools = defaultdict[str, WeakSet[Database]](WeakSet)

    @property
    def faults(self) -> list[str]:
        """The error messages about `databases.listed` and its rows."""
        return [f"databases.listed: {error}" for error in (self.list_error, *self.row_errors.values()) if error]

    @property
    def is_list_empty(self) -> bool:
        """Whether `databases.listed` is configured, but has produced neither rows nor errors."""
        return self._settings().databases.listed.is_present and not (self._rows or self.faults)

    def member(self, name: str) -> DatabaseSection:
        """Returns the settings of one database. Raises NotFoundError."""
        if section := self.members.get(name):
            return section
        error = self.row_errors.get(name) or self.list_error
        advice = f"databases.listed: {error}" if error else "`relay status` shows the names"
        raise NotFoundError(f"no database has the name {name[:70]!r}; {advice}")

    def reconfigure(self) -> None:
        """Applies changed settings without rerunning the `databases.listed` query."""
        if not self._settings().databases.listed.is_present:
            self._rows, self.list_error, self.row_errors = {}, None, {}
        settings, rows = self._settings(), list(self._rows.values())
        # Rebuild only after a change: building the settings of a thousand databases would delay deliveries.
        if settings is not self._built_from[0] or (self._read_with, rows) != self._built_from[1:]:
            members, self._built_from = self._build_members(), (settings, self._read_with, rows)
            self._none_left = bool(self.members) and not members
            self.members = members or self.members

    async def refresh(self) -> None:
        """Runs the `databases.listed` query, if it is configured, and updates `members`."""
        if (section := self._settings().databases.listed).is_present:
            self._apply_list(await self._read_list(), section)
        self.reconfigure()
        if self._none_left:
            self.list_error = self.list_error or _NONE_LEFT

    def _apply_list(self, result: ValidatedRows | str, section: ListedDatabases) -> None:
        if isinstance(result, str):
            self.list_error = result
        elif self._rows and not result.rows and self._rows.keys().isdisjoint(result.errors):
            self.list_error, self.row_errors = _EMPTY, result.errors
        else:
            previous_rows = [{"name": name, **self._rows[name].address} for name in result.errors if name in self._rows]
            # Keep the previous address of an invalid row only if the configuration still allows its host.
            kept = validate_rows(previous_rows, hosts=self._settings().databases.listed.hosts, named=()).rows
            self._rows, self._read_with = {row.name: row for row in (*result.rows, *kept)}, section
            self.list_error, self.row_errors = None, result.errors

    async def _read_list(self) -> ValidatedRows | str:
        """Runs the list query. Returns the validated rows, or an error message if the whole result is unusable."""
        settings = self._settings()
        section = settings.databases.listed
        control = databases.control_section(settings.database, section)
        timeout_s = 2 * control.connect_timeout_s
        try:
            columns, rows = await read_list(
                control.current_dsn, section.query or "", limit=MAX_ROWS + 1, timeout_s=timeout_s
            )
        except DATABASE_ERRORS as error:
            raise_if_cancelled()
            reason = (str(error).strip().splitlines() or [f"no response within {timeout_s:.15g} s"])[0]
            return f"the list cannot be read: {reason}"
        return list_error(columns, len(rows)) or validate_rows(
            [dict(zip(columns, row, strict=True)) for row in rows], hosts=section.hosts, named=settings.databases.named
        )

    def _build_members(self) -> dict[str, DatabaseSection]:
        settings = self._settings()
        if not settings.databases.is_present:
            return {"": settings.database}
        named = databases.named_sections(settings.database, settings.databases)
        rows = [row for row in self._rows.values() if row.name not in named]
        # Without `base_dsn`, listed databases derive their address from `dsn`. A changed `dsn` may be a mistake, so
        # they keep the old value until the list query has succeeded with the new one.
        section = settings.databases.listed if settings.databases.listed.base_dsn else self._read_with
        return named | databases.listed_sections(settings.database, section, rows)


async def read_identity(database: Database) -> str:
    """Returns a string that identifies the database under any name. A copy of the database has a different identity."""
    [[(identity,)]] = await database.transact(("identity", {}))
    return str(identity)
