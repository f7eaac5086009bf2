"""Fixtures for capture tests, in which three non-superusers own the outbox, own the tables and write the rows."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import psycopg
import pytest
import yaml
from psycopg import sql
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg.rows import TupleRow

from relay.config.captures import CaptureSettings
from relay.database.schema.migrate import migrate
from tests.support.markdown import snippet
from tests.support.postgres import Postgres

Session = psycopg.Connection[TupleRow]

USERS = {
    "capture_outbox": "",
    "capture_owner": "IN ROLE outbox_producer",
    "capture_writer": "",
    "capture_analyst": "IN ROLE pg_read_all_data",
}

RESET = """
DROP SCHEMA IF EXISTS app CASCADE;
CREATE SCHEMA app AUTHORIZATION capture_owner;
GRANT USAGE ON SCHEMA app TO PUBLIC;
ALTER DEFAULT PRIVILEGES FOR ROLE capture_owner IN SCHEMA app GRANT ALL ON TABLES TO capture_writer;
ALTER DEFAULT PRIVILEGES FOR ROLE capture_owner IN SCHEMA app GRANT ALL ON SEQUENCES TO capture_writer;
DELETE FROM outbox.job; DELETE FROM outbox.snapshot; DELETE FROM outbox.truncation;
DELETE FROM outbox.capture_record;
SET LOCAL ROLE capture_owner;
CREATE TABLE app.orders (id serial PRIMARY KEY, status text, total int, account text);
"""
#: Replaces `orders` with a table that has the same columns and two partitions.
PARTITIONED = """
DROP TABLE orders;
CREATE TABLE orders (id serial PRIMARY KEY, status text, total int, account text) PARTITION BY RANGE (id);
CREATE TABLE low PARTITION OF orders FOR VALUES FROM (0) TO (100);
CREATE TABLE high PARTITION OF orders FOR VALUES FROM (100) TO (200);
"""
#: Replaces `orders` with a copy, which has no triggers.
REBUILD = """
CREATE TABLE rebuilt (id int PRIMARY KEY, status text, total int, account text);
INSERT INTO rebuilt SELECT * FROM orders;
DROP TABLE orders;
ALTER TABLE rebuilt RENAME TO orders;
"""


class Event(NamedTuple):
    topic: str
    entity_key: str | None
    tenant: str | None
    destination: str | None
    text: str

    @property
    def payload(self) -> Any:
        return json.loads(self.text)


@dataclass
class Shop:
    """The test database, with sessions for each user. Its table `app.orders` is not captured yet."""

    dsn: str
    sessions: list[Session] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.admin = self.connect()
        self.admin.execute(RESET)
        self.owner = self.connect("capture_owner")
        self.writer = self.connect("capture_writer")

    def connect(self, user: str | None = None) -> Session:
        """Returns a new session in autocommit mode."""
        self.sessions.append(psycopg.connect(self.dsn, user=user, autocommit=True, options="-c search_path=app"))
        return self.sessions[-1]

    def events(self) -> list[Event]:
        """Deletes and returns the jobs inserted since the last call, ordered by id."""
        query = """
            WITH gone AS (DELETE FROM outbox.job RETURNING *)
            SELECT topic, entity_key, tenant, destination, coalesce(payload::text, encode(body, 'escape'))
              FROM gone ORDER BY id"""
        return [Event(*row) for row in self.admin.execute(query)]

    def payloads(self) -> list[Any]:
        return [event.payload for event in self._sent()]

    def lanes(self) -> list[tuple[str, str | None]]:
        return [(event.topic, event.entity_key) for event in self._sent()]

    def _sent(self) -> list[Event]:
        events = self.events()
        assert [event for event in events if event.destination == "capture-fault"] == []
        return events

    def close(self) -> None:
        for session in self.sessions:
            session.close()


def documented_capture(page: str, name: str) -> sql.Composed:
    """Returns the SQL for the capture in a page's YAML example. The table is looked up in the session's search_path."""
    [(topic, options)] = yaml.safe_load(snippet(page, name))["captures"].items()
    section = CaptureSettings(**options)
    lists = [each and list(each) for each in (section.columns, section.changed, section.as_text)]
    return sql.SQL("SELECT outbox.capture({}, {}, {}, {}, as_text => {}, tenant => {}, shape => {})").format(
        section.table, topic, *lists, section.tenant, section.shape
    )


def fetch_value(session: Session, query: str, *parameters: object) -> Any:
    """Returns the first column of a query's only row."""
    [row] = session.execute(query.encode(), parameters or None).fetchall()
    return row[0]


async def install_outbox(dsn: str) -> str:
    """Creates the test users, and migrates an empty database as `capture_outbox`. The relay's roles must exist."""
    with psycopg.connect(dsn, autocommit=True) as admin:
        for user, options in USERS.items():
            if fetch_value(admin, "SELECT to_regrole(%s) IS NULL", user):
                admin.execute(f"CREATE ROLE {user} LOGIN {options}".encode())
        admin.execute(f"GRANT CREATE ON DATABASE {conninfo_to_dict(dsn)['dbname']} TO capture_outbox".encode())
    await migrate(make_conninfo(dsn, user="capture_outbox"), roles=True)
    return dsn


async def _copy_with_outbox(postgres: Postgres, name: str) -> str:
    """Returns a new copy of a database prepared by `install_outbox`. Copying is much faster than migrating."""
    with psycopg.connect(postgres.dsn(), autocommit=True) as admin:
        if not fetch_value(admin, "SELECT count(*) FROM pg_database WHERE datname = 'captured'"):
            await install_outbox(postgres.create_database("captured"))
        dsn = postgres.create_database(name, template="captured")
        admin.execute(f"GRANT CREATE ON DATABASE {name} TO capture_outbox".encode())
    return dsn


@pytest.fixture(scope="module")
async def shop_dsn(postgres: Postgres, template: str, _numbers: Iterator[int]) -> str:  # noqa: ARG001
    return await _copy_with_outbox(postgres, f"captured_{next(_numbers)}")


@pytest.fixture
def shop(shop_dsn: str) -> Iterator[Shop]:
    shop = Shop(shop_dsn)
    yield shop
    shop.close()


@pytest.fixture
async def new_shop(postgres: Postgres, template: str, _numbers: Iterator[int]) -> Any:  # noqa: ARG001
    """A `Shop` in a new database in which no table has ever been captured."""
    shop = Shop(await _copy_with_outbox(postgres, f"captured_{next(_numbers)}"))
    yield shop
    shop.close()
