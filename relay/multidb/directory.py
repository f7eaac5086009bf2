"""Which databases the configuration has: the single one, or those that it names and lists."""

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
    """The databases as of the last `refresh`. `settings` returns the current ones.

    The previous databases stay in use if the list cannot be read or has become empty, and if new settings would leave
    no database at all. A database whose row has become faulty also stays as it was.
    """

    def __init__(self, settings: Callable[[], Settings]) -> None:
        self._settings = settings
        self._rows: Mapping[str, ListedRow] = {}
        # The section with which the rows were read.
        self._read_with = settings().databases.listed
        self._built_from = settings(), self._read_with, list[ListedRow]()
        self._none_left = False
        #: The settings of each database by name, the named ones first. A single database has the name "". The mapping
        #: is replaced and never changed, so any thread may read it.
        self.members: Mapping[str, DatabaseSection] = self._members()
        #: Why the last list could not be used; None if it could.
        self.list_error: str | None = None
        #: What is wrong with single rows of the last usable list, by their name. Such a name may be any text.
        self.row_errors: Mapping[str, str] = {}
        #: The dashboard's and portal's pools by database name, which a replica renews after a switchover.
        self.web_pools = defaultdict[str, WeakSet[Database]](WeakSet)

    @property
    def faults(self) -> list[str]:
        """A sentence for everything that is wrong with the list."""
        return [f"databases.listed: {each}" for each in (self.list_error, *self.row_errors.values()) if each]

    @property
    def is_list_empty(self) -> bool:
        """Whether there is a list, and it has neither a row nor a fault."""
        return self._settings().databases.listed.is_present and not (self._rows or self.faults)

    def member(self, name: str) -> DatabaseSection:
        """Returns the settings of one database. Raises NotFoundError."""
        if found := self.members.get(name):
            return found
        why = self.row_errors.get(name) or self.list_error
        advice = f"databases.listed: {why}" if why else "`relay status` shows the names"
        raise NotFoundError(f"no database has the name {name[:70]!r}; {advice}")

    def reconfigure(self) -> None:
        """Applies changed settings without running the query."""
        if not self._settings().databases.listed.is_present:
            self._rows, self.list_error, self.row_errors = {}, None, {}
        settings, rows = self._settings(), list(self._rows.values())
        # A thousand sections take so long to build that deliveries would notice it.
        if settings is not self._built_from[0] or (self._read_with, rows) != self._built_from[1:]:
            wanted, self._built_from = self._members(), (settings, self._read_with, rows)
            self._none_left = bool(self.members) and not wanted
            self.members = wanted or self.members

    async def refresh(self) -> None:
        """Reads the named databases from the settings, and runs the query of the listed ones."""
        if (section := self._settings().databases.listed).is_present:
            self._take(await self._read(), section)
        self.reconfigure()
        if self._none_left:
            self.list_error = self.list_error or _NONE_LEFT

    def _take(self, found: ValidatedRows | str, section: ListedDatabases) -> None:
        if isinstance(found, str):
            self.list_error = found
        elif self._rows and not found.rows and self._rows.keys().isdisjoint(found.errors):
            self.list_error, self.row_errors = _EMPTY, found.errors
        else:
            before = [{"name": name, **self._rows[name].address} for name in found.errors if name in self._rows]
            # A host that the configuration has ceased to allow is not kept.
            kept = validate_rows(before, hosts=self._settings().databases.listed.hosts, named=()).rows
            self._rows, self._read_with = {row.name: row for row in (*found.rows, *kept)}, section
            self.list_error, self.row_errors = None, found.errors

    async def _read(self) -> ValidatedRows | str:
        """Returns the list, or why it cannot be used."""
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
            why = (str(error).strip().splitlines() or [f"no response within {timeout_s:.15g} s"])[0]
            return f"the list cannot be read: {why}"
        return list_error(columns, len(rows)) or validate_rows(
            [dict(zip(columns, row, strict=True)) for row in rows], hosts=section.hosts, named=settings.databases.named
        )

    def _members(self) -> dict[str, DatabaseSection]:
        settings = self._settings()
        if not settings.databases.is_present:
            return {"": settings.database}
        named = databases.named_sections(settings.database, settings.databases)
        rows = [row for row in self._rows.values() if row.name not in named]
        # Without `base_dsn`, listed databases take their address from `dsn`. A new `dsn` may be a mistake, so it is
        # used for them only after the list has been read with it.
        section = settings.databases.listed if settings.databases.listed.base_dsn else self._read_with
        return named | databases.listed_sections(settings.database, section, rows)


async def read_identity(database: Database) -> str:
    """Returns a text that is the same for two names of one database, and differs for all others, copies included."""
    [[(found,)]] = await database.transact(("identity", {}))
    return str(found)
