"""What the plugin does in the application's database, which tests truncate and test processes share."""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from importlib.resources import files
from typing import Any, NamedTuple

import psycopg
from psycopg import errors
from psycopg.types.json import Jsonb

from relay.config.dsn import dsn_error, strip_driver
from relay.database.connection.system_roots import with_system_roots
from relay.database.statements import SQL
from relay.errors import RelayError
from relay.rules.matching.topics import matching_patterns

_SQL = {file.name.removesuffix(".sql"): file.read_bytes() for file in (files(__package__) / "sql").iterdir()}
#: The databases in which this process has its turn.
_TURNS: set[str] = set()

#: By name: a destination's topics, or its settings, such as `topics` and `filter`.
Destinations = Mapping[str, Sequence[str] | Mapping[str, Any]]


class Job(NamedTuple):
    """A job of the test, why its last attempt failed, and the rule that has discarded it."""

    id: int
    topic: str
    status: str
    destination: str | None
    detail: str | None
    entity_key: str | None
    discard_reason: str | None
    superseded_by: int | None
    tenant: str | None


class Timer(NamedTuple):
    """A timer that has not fired. `payload` is parsed, and `error` says why the timer was set aside."""

    topic: str
    name: str
    tenant: str | None
    run_at: datetime
    entity_key: str | None
    payload: Any
    error: str | None


def normalize_destinations(destinations: Destinations) -> dict[str, dict[str, Any]]:
    """Returns each destination as a mapping of settings. A plain list of topics becomes `{"topics": [...]}`."""
    return {
        name: {"topics": [], **each} if isinstance(each, Mapping) else {"topics": list(each)}
        for name, each in destinations.items()
    }


def libpq_dsn(dsn: str) -> str:
    """Returns the DSN without the driver that SQLAlchemy's URLs name. Raises RelayError if libpq cannot read it."""
    plain = strip_driver(dsn)
    if fault := dsn_error(plain):
        raise RelayError(f"outbox_dsn: {fault}")
    return plain


@contextlib.contextmanager
def database_lock(dsn: str) -> Iterator[None]:
    """Waits until no other test process has its turn in this database. Raises RelayError."""
    # A test that asks for the fixture while it runs starts the replica within its own turn.
    if dsn in _TURNS:
        yield
        return
    with contextlib.closing(_connect(dsn)) as connection:
        while True:
            try:
                connection.execute(_SQL["lock_database"])
                break
            except (errors.LockNotAvailable, errors.QueryCanceled):
                connection.rollback()
        _TURNS.add(dsn)
        try:
            yield
        finally:
            _TURNS.remove(dsn)


def delete_orphaned_history(dsn: str) -> None:
    """Deletes what an earlier test has left of the jobs that it truncated. Raises RelayError."""
    with _connect(dsn) as connection:
        connection.execute(_SQL["delete_orphaned_history"], {})


class JobStore:
    """The jobs and timers that are committed after `begin`. One thread at a time may use it.

    Its methods raise psycopg's LockNotAvailable if a table stays locked for a second.
    """

    def __init__(self, dsn: str, destinations: Destinations, endpoints: Mapping[str, Any]) -> None:
        self._connection = _connect(dsn)
        self._destinations = destinations
        self._endpoints = endpoints
        self._newest: dict[str, object] = {}
        self._earlier_endpoints: list[str] = []
        self._owned: set[tuple[int | None, str | None]] = set()

    def begin(self) -> None:
        """Deletes all timers, and registers the destinations anew. Raises UndefinedTable without a schema."""
        self._run("delete_timers")
        self._register(reset=True)
        [(newest_id, newest_at)] = self._run("job_watermark")
        self._newest = {"newest_id": newest_id, "newest_at": newest_at}
        if self._endpoints:
            self._earlier_endpoints = [name for (name,) in self._run("endpoints")]

    def add_endpoint(self, tenant: str, url: str, topics: Sequence[str], secret: str) -> str:
        """Adds an endpoint and returns its name. Raises psycopg's CheckViolation for an invalid argument."""
        self._register(reset=False)
        [(name,)] = self._run("add_endpoint", tenant=tenant, url=url, topics=list(topics), secret=secret)
        return str(name)

    def owns(self, job_id: int | None, key: str | None) -> bool:
        """Whether this job was committed after `begin`, and so belongs to the test."""
        if (job_id, key) not in self._owned:
            # A request's job is running unless the replica has given it up. The jobs of the next requests are probably
            # running too, so one query answers for all of them.
            for each_id, each_key, for_endpoint in self._run("running"):
                self._owned.add((each_id, each_key))
                if for_endpoint:
                    self._owned.add((None, each_key))
        return (job_id, key) in self._owned or self._run("owns_job", id=job_id, key=key) == [(True,)]

    def read(self, *, discarded: str | None = None) -> list[Job]:
        """Returns the test's jobs by id; with `discarded`, those of that topic that a rule has discarded."""
        return [Job(*row) for row in self._run("jobs", discarded=discarded)]

    def timers(self, topic: str | None = None) -> list[Timer]:
        """Returns the timers in the order in which they fire; with `topic`, those of that topic."""
        return [Timer(*row) for row in self._run("timers", topic=topic)]

    def fire(self, topic: str, name: str | None, tenant: str | None) -> int:
        """Fires the matching timers now, and returns their number. Raises psycopg's error if a job is refused."""
        self._register(reset=False)
        [(fired,)] = self._run("fire", topic=topic, name=name, tenant=tenant)
        return int(fired)

    def fire_due(self) -> bool:
        """Fires due timers. Returns whether one is still due."""
        return self._run("fire_due") == [(True,)]

    def find_unfinished(self, from_id: int, tenant: str | None) -> int | None:
        """Returns the id of a job that is neither delivered nor discarded; with `tenant`, one of its endpoints'.

        The search begins at `from_id`, so a caller that passes the last result does not read the finished jobs again.
        """
        found = self._run("unfinished", from_id=from_id, tenant=tenant)
        if not found and from_id:
            # A lower id may have been committed or redriven meanwhile.
            found = self._run("unfinished", from_id=0, tenant=tenant)
        return next((job_id for (job_id,) in found), None)

    def repair(self) -> None:
        """Registers the destinations that the test has deleted, and routes the jobs that were inserted meanwhile."""
        self._register(reset=False)
        self._run("route")

    def delete_undelivered(self) -> None:
        """Deletes the test's timers and undelivered jobs, and the endpoints it added, unless the schema is gone."""
        with contextlib.suppress(errors.UndefinedTable):
            self._run("delete_timers")
            self._run("delete_undelivered")
            if self._endpoints:
                self._run("delete_endpoints", earlier=self._earlier_endpoints)

    def close(self) -> None:
        """Closes the connection."""
        self._connection.close()

    def _register(self, *, reset: bool) -> None:
        for name, settings in normalize_destinations(self._destinations).items():
            self._run("register_destination", name=name, topics=list(settings["topics"]), reset=reset)
        if self._endpoints:
            topics = [{"name": name, "patterns": matching_patterns(name)} for name in self._endpoints["topics"]]
            self._run("restore_catalog", topics=Jsonb(topics), max_per_tenant=self._endpoints["max_per_tenant"])

    def _run(self, statement: str, /, **values: object) -> list[Any]:
        with self._connection.transaction():
            self._connection.execute(_SQL["settings"])
            cursor = self._connection.execute(_SQL[statement], {**self._newest, **values})
            return cursor.fetchall() if cursor.description else []


def _connect(dsn: str) -> psycopg.Connection:
    try:
        connection = psycopg.connect(
            with_system_roots(dsn), autocommit=True, client_encoding="utf8", prepare_threshold=None
        )
        connection.execute(SQL["disable_idle_timeout"], {"pid": connection.info.backend_pid})
    except psycopg.Error as error:
        raise RelayError(f"cannot connect to outbox_dsn: {' '.join(str(error).split())}") from None
    connection.autocommit = False
    connection.read_only = False
    # A stricter level would keep a snapshot for the whole turn.
    connection.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
    return connection
