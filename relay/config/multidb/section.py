"""The `databases` section, and the connection settings that are derived from it for each database.

Each field's docstring is published as its description in docs/reference/configuration.md.
"""

from collections.abc import Iterable, Iterator
from typing import Annotated

from pydantic import Field

from relay.config.dsn import contains_secret
from relay.config.errors import KeyPath, KeyProblem
from relay.config.multidb.list_validation import HOST, ListedRow
from relay.config.secrets import Secret
from relay.config.sections import DatabaseSection, Section
from relay.config.value_types import Dsn, Name, Seconds, SecretReference, regex_validator

_HostPattern = Annotated[str, regex_validator(rf"(\*\.)?{HOST.pattern}", "a host name, *.domain or an IP address")]


class NamedDatabase(Section):
    """A database to serve. Receivers see its name, so never reuse the name for a different database."""

    dsn: Dsn
    """Connection string, in the same format as `database.dsn`."""
    password: SecretReference | None = None
    """Password for `dsn` and `listen_dsn`. Default: `database.password`, unless `dsn` contains a password."""
    listen_dsn: Dsn | None = None
    """Connection string for LISTEN. Set it if `dsn` points to a connection pooler in transaction mode. Default:
    `dsn`."""
    capture_dsn: Dsn | None = None
    """Like `database.capture_dsn`, for this database."""


class ListedDatabases(Section):
    """Discovers databases with a SQL query, so you can add and remove databases without restarting replicas."""

    dsn: Dsn | None = None
    """Connection string of the database in which `query` runs. Required."""
    password: SecretReference | None = None
    """Password for `dsn`. Default: `database.password`, unless `dsn` contains a password."""
    query: Annotated[str, Field(min_length=1, max_length=10_000)] | None = None
    """SELECT statement that returns one row per database, up to 10,000 rows. It must return a `name` column and at
    least one of `host`, `port` and `dbname`. Non-null values override the corresponding parts of `base_dsn`.
    Required."""
    base_dsn: Dsn | None = None
    """Base connection string for the listed databases, including the user and TLS settings. Default: `dsn` and
    `password`."""
    base_password: SecretReference | None = None
    """Password for `base_dsn` and `base_listen_dsn`. Default: `password` if `base_dsn` is not set, and otherwise
    `database.password`, unless the connection string contains a password."""
    base_listen_dsn: Dsn | None = None
    """Base connection string for LISTEN. Set it if `base_dsn` points to a connection pooler in transaction mode. A
    row's `port` is used for LISTEN only if neither connection string specifies a port. Default: `base_dsn`."""
    base_capture_dsn: Dsn | None = None
    """Like `database.capture_dsn`, as a base connection string for the listed databases."""
    hosts: tuple[_HostPattern, ...] = ()
    """Allowlist of hosts that the query may return, such as `db-1.internal` or `*.db.internal`. List only hosts that
    you trust, because the relay sends them its password or `database.identity` token. If the list is empty, any row
    that specifies a host is rejected."""
    every_s: Seconds = 10.0
    """How often to run the query."""

    @property
    def is_present(self) -> bool:
        """Whether the configuration sets any key in this section."""
        return bool(self.model_fields_set)


class DatabasesSection(Section):
    """Serves multiple databases. Use it instead of `database.dsn`; other `database` settings apply to all of them."""

    named: dict[Name, NamedDatabase] = Field(default={})
    """Fixed set of databases, keyed by name."""
    listed: ListedDatabases = ListedDatabases()

    @property
    def is_present(self) -> bool:
        """Whether `named` or `listed` is configured."""
        return bool(self.named) or self.listed.is_present

    def connections(self) -> Iterator[tuple[KeyPath, Secret, KeyPath, Secret | None]]:
        """Yields (DSN key path, DSN, password key path, password) for each connection string in this section."""
        for name, database in self.named.items():
            yield from _connections(("databases", "named", name), database, dsn="password", listen_dsn="password")
        passwords = {"dsn": "password", "base_dsn": "base_password", "base_listen_dsn": "base_password"}
        yield from _connections(("databases", "listed"), self.listed, **passwords)


def _connections(
    path: KeyPath, section: Section, **passwords: str
) -> Iterator[tuple[KeyPath, Secret, KeyPath, Secret | None]]:
    for key, password in passwords.items():
        if dsn := getattr(section, key):
            yield (*path, key), dsn, (*path, password), getattr(section, password)


def named_sections(common: DatabaseSection, databases: DatabasesSection) -> dict[str, DatabaseSection]:
    """Returns the connection settings of each database in `databases.named`, in configuration order."""
    return {
        name: _with_credentials(
            common, database.dsn, database.password, database.listen_dsn, database.capture_dsn
        ).bind(name, {}, f"databases.named.{name}.")
        for name, database in databases.named.items()
    }


def control_section(common: DatabaseSection, section: ListedDatabases) -> DatabaseSection:
    """Returns the connection settings of the database in which the `databases.listed` query runs."""
    return _with_credentials(common, section.dsn, section.password, None, None).bind("", {}, "databases.listed.")


def listed_sections(
    common: DatabaseSection, section: ListedDatabases, rows: Iterable[ListedRow]
) -> dict[str, DatabaseSection]:
    """Returns the connection settings of each database that the `databases.listed` query returned in `rows`."""
    dsn = section.base_dsn or section.dsn
    password = section.base_password or (None if section.base_dsn else section.password)
    return {
        row.name: _with_credentials(common, dsn, password, section.base_listen_dsn, section.base_capture_dsn).bind(
            row.name, row.address, "databases.listed.base_"
        )
        for row in rows
    }


def _with_credentials(
    common: DatabaseSection,
    dsn: Secret | None,
    password: Secret | None,
    listen_dsn: Secret | None,
    capture_dsn: Secret | None,
) -> DatabaseSection:
    if password is None and dsn is not None and not contains_secret(dsn.get_secret_value()):
        password = common.password
    return common.model_copy(
        update={"dsn": dsn, "password": password, "listen_dsn": listen_dsn, "capture_dsn": capture_dsn}
    )


def find_problems(common: DatabaseSection, databases: DatabasesSection) -> Iterator[KeyProblem]:
    """Yields a problem for each missing key, unreadable secret or conflicting key in the `databases` section."""
    if not databases.is_present:
        return
    for key in ("dsn", "listen_dsn", "capture_dsn"):
        if getattr(common, key):
            text = (
                "is for a single database, but {other} is set too; add the database to that section, and remove this "
                "key"
            )
            yield KeyProblem(("database", key), text, ("databases",))
    for key in ("dsn", "query"):
        if databases.listed.is_present and getattr(databases.listed, key) is None:
            yield KeyProblem(("databases", "listed", key), "not set, and there is no default")
    for path, dsn, password_path, password in databases.connections():
        for secret_path, secret in ((path, dsn), (password_path, password)):
            if secret and secret.error:
                yield KeyProblem(secret_path, secret.error)
        if password and contains_secret(dsn.get_secret_value()):
            yield KeyProblem(password_path, "{other} contains a password too; remove one of the two", path)
