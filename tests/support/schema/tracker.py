"""Applies and refreshes a query capture with SQL alone, for tests of the schema's functions."""

from typing import Any

import pytest
from psycopg import sql
from psycopg.rows import dict_row
from psycopg.types.json import Jsonb

from tests.support.schema.captured import Shop, fetch_value
from tests.support.schema.queries import ISSUE_QUERY, ISSUE_TABLES

_RESET = """
DO $$ BEGIN CREATE ROLE capture_replica LOGIN IN ROLE outbox_relay; EXCEPTION WHEN duplicate_object THEN END $$;
SELECT outbox.stop_query_capture(name) FROM outbox.query_capture;
DELETE FROM outbox.query_capture; DELETE FROM outbox.capture_note; DELETE FROM outbox.destination;
INSERT INTO outbox.destination (name, topics) VALUES ('search', '{issues.*}');
"""
_ROWS = """
INSERT INTO repository VALUES (1, 'relay', false), (2, 'secret', true);
INSERT INTO issue VALUES (1, 1, 'first'), (2, 1, 'second'), (3, 2, 'hidden');
INSERT INTO label VALUES (1, 'bug');
INSERT INTO issue_label VALUES (2, 1);
"""


def source(table: str, *links: str, schema: str = "app") -> dict[str, Any]:
    """Returns a source of a stored definition. Each link is `column` or `column=table.column`."""
    pairs = [link.partition("=") for link in links]
    stored = [{"column": column, "to": [schema, *to.split(".")] if to else None} for column, _, to in pairs]
    return {"schema": schema, "table": table, "links": stored}


def definition(schema: str = "app", **overrides: object) -> dict[str, Any]:
    """Returns the stored definition of the capture of `ISSUE_QUERY`."""
    links = {
        "issue": "id",
        "comment": "issue_id",
        "issue_label": "issue_id",
        "label": "id=issue_label.label_id",
        "repository": "id=issue.repo_id",
    }
    return {
        "query": ISSUE_QUERY,
        "key": "id",
        "tenant": None,
        "as_text": None,
        "search_path": schema,
        "key_origin": [schema, "issue", "id"],
        "sources": [source(table, link, schema=schema) for table, link in links.items()],
        "ignored": [],
    } | overrides


def sale_capture(name: str) -> sql.Composed:
    """Returns the SQL that applies a query capture of the table `public.sale`."""
    sources = [source("sale", "id", schema="public")]
    stored = definition("public", query="SELECT id FROM sale", sources=sources, key_origin=None)
    return sql.SQL("SELECT outbox.capture_query({}, {})").format(name, Jsonb(stored))


class Tracker:
    """An issue tracker with the public issues 1 and 2 and the private issue 3. Its capture is named `issues`."""

    def __init__(self, shop: Shop) -> None:
        self.shop, self.admin, self.owner, self.writer = shop, shop.admin, shop.owner, shop.writer
        self.admin.execute(_RESET)
        self.owner.execute(ISSUE_TABLES + _ROWS)
        self.replica = shop.connect("capture_replica")

    def apply(self, **overrides: object) -> None:
        self.owner.execute("SELECT outbox.capture_query('issues', %s)", [Jsonb(definition(**overrides))])

    def start(self, **overrides: object) -> None:
        """Applies the capture, and discards the events of its first scan."""
        self.apply(**overrides)
        self.sent()

    def refresh(self) -> str:
        """Runs one batch of live changes, and returns its outcome."""
        return fetch_value(self.replica, "SELECT outcome FROM outbox.refresh_capture('issues')")

    def scan(self) -> str:
        """Runs one batch of a scan, and returns its outcome."""
        return fetch_value(self.replica, "SELECT outcome FROM outbox.scan_capture('issues')")

    def start_scan(self, kind: str, destination: str | None = None, *, to_all: bool = False) -> bool:
        return fetch_value(
            self.replica, "SELECT outbox.start_capture_scan('issues', %s, %s, %s)", kind, destination, to_all
        )

    def drain(self) -> None:
        """Runs batches until there is no work, and requires that none fails."""
        for step in (self.refresh, self.scan):
            while (outcome := step()) == "done":
                pass
            assert outcome in {"idle", "blocked"}, self.status()["error"]

    def sent(self) -> list[str]:
        """Drains the capture, and removes and returns its events, as in 'updated 2'."""
        self.drain()
        return [
            f"{topic.removeprefix('issues.')} {str(key).removeprefix('issues:')}" for topic, key in self.shop.lanes()
        ]

    def payloads(self) -> list[Any]:
        self.drain()
        return self.shop.payloads()

    def status(self) -> dict[str, Any]:
        with self.replica.cursor(row_factory=dict_row) as cursor:
            [row] = cursor.execute("SELECT * FROM outbox.query_captures() WHERE name = 'issues'").fetchall()
        return row

    def problems(self) -> dict[str | None, str]:
        return dict(
            self.replica.execute(
                "SELECT key, problem FROM outbox.capture_document WHERE problem IS NOT NULL"
            ).fetchall()
        )

    def count_notes(self) -> int:
        return fetch_value(self.replica, "SELECT count(*) FROM outbox.capture_note")


@pytest.fixture
def tracker(shop: Shop) -> Tracker:
    return Tracker(shop)
