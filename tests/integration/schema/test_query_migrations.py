"""A query capture follows the application's migrations that fire no trigger."""

import pytest

from tests.support.schema.captured import fetch_value
from tests.support.schema.tracker import Tracker, definition, source

SCHEMA = """
CREATE TYPE color AS ENUM ('red');
CREATE DOMAIN colors AS color[];
CREATE TABLE item (id int, account text DEFAULT 'acme', title text DEFAULT 'a', tags colors DEFAULT '{red}')
    PARTITION BY LIST (id);
CREATE TABLE one PARTITION OF item FOR VALUES IN (1);
CREATE TABLE two PARTITION OF item FOR VALUES IN (2);
CREATE TABLE three (LIKE item INCLUDING DEFAULTS);
INSERT INTO item VALUES (1), (2);
INSERT INTO three VALUES (3);
CREATE FUNCTION suffix() RETURNS text STABLE LANGUAGE sql AS $$ SELECT '' $$;
CREATE FUNCTION "Shown"(title text) RETURNS text STABLE LANGUAGE plpgsql AS 'BEGIN RETURN title || suffix(); END';
CREATE VIEW base AS SELECT id FROM item;
CREATE VIEW listed AS TABLE base;
"""
ITEMS = {
    "query": 'SELECT id, account, "Shown"(title), tags FROM item WHERE id IN (TABLE listed)',
    "sources": [source("item", "id")],
    "key_origin": None,
}
BOTH = ["updated 1", "updated 2"]
REDEFINITIONS = {
    "view": ("CREATE OR REPLACE VIEW base AS SELECT id FROM item WHERE id = 1", ["deleted 2"]),
    "function": ("CREATE OR REPLACE FUNCTION suffix() RETURNS text STABLE RETURN '!'", BOTH),
}
DATA_CHANGES = {
    "replaced_column": (
        "ALTER TABLE item ADD t text DEFAULT 'b', DROP title; ALTER TABLE item RENAME t TO title",
        BOTH,
    ),
    "rewritten_column": ("ALTER TABLE item ALTER title TYPE text USING repeat(title, id)", ["updated 2"]),
    "detached_partition": ("ALTER TABLE item DETACH PARTITION two", ["deleted 2"]),
    "attached_partition": ("ALTER TABLE item ATTACH PARTITION three DEFAULT", ["created 3"]),
    "dropped_partition": ("DROP TABLE two", ["deleted 2"]),
    "enum_label": ("ALTER TYPE color RENAME VALUE 'red' TO 'blue'", BOTH),
}
RENAMES = {
    "link_column": (
        "ALTER TABLE comment RENAME issue_id TO parent; INSERT INTO comment VALUES (1, 2, 'new')",
        "c.issue_id",
        "c.parent",
        source("comment", "parent"),
    ),
    "source": (
        "ALTER TABLE comment RENAME TO reply; INSERT INTO reply VALUES (1, 2, 'new')",
        "FROM comment",
        "FROM reply",
        source("reply", "issue_id"),
    ),
}


def start(tracker: Tracker, tenant: str | None = "account") -> None:
    tracker.owner.execute(SCHEMA)
    tracker.start(**ITEMS, tenant=tenant)


def is_migrated(tracker: Tracker) -> bool:
    return fetch_value(tracker.replica, "SELECT EXISTS (SELECT FROM outbox.migrated_captures())")


@pytest.mark.parametrize(
    ("tenant", "migration", "expected"),
    [pytest.param("account", *case, id=name) for name, case in DATA_CHANGES.items()]
    + [pytest.param(None, *case, id=name) for name, case in REDEFINITIONS.items()],
)
def test_migration_starts_a_comparison(tracker: Tracker, tenant: str | None, migration: str, expected: list[str]):
    start(tracker, tenant)
    tracker.owner.execute(migration.encode())
    assert (is_migrated(tracker), tracker.sent(), is_migrated(tracker)) == (True, expected, False)


@pytest.mark.parametrize("removal", ["TRUNCATE later", "DROP TABLE later"])
def test_rows_of_a_new_partition_are_deleted_with_it(tracker: Tracker, removal: str):
    start(tracker)
    tracker.owner.execute("CREATE TABLE later PARTITION OF item DEFAULT; INSERT INTO later VALUES (4)")
    assert tracker.sent() == ["created 4"]
    tracker.owner.execute(removal.encode())
    assert tracker.sent() == ["deleted 4"]


@pytest.mark.parametrize(("migration", "expected"), REDEFINITIONS.values(), ids=REDEFINITIONS)
def test_redefinition_with_a_tenant_needs_consent_once(tracker: Tracker, migration: str, expected: list[str]):
    start(tracker)
    tracker.owner.execute(migration.encode())
    assert (tracker.sent(), tracker.status()["is_held"]) == ([], True)
    tracker.start_scan("compare", to_all=True)
    tracker.apply(**ITEMS, tenant="account", code_digest="new")
    assert (tracker.sent(), tracker.status()["is_held"]) == (expected, False)


def test_view_that_is_created_again_with_the_same_text_needs_no_consent(tracker: Tracker):
    start(tracker)
    tracker.owner.execute("""
        DROP VIEW listed, base;
        ALTER TABLE item ALTER title TYPE text USING 'b';
        CREATE VIEW base AS SELECT id FROM item;
        CREATE VIEW listed AS TABLE base""")
    assert tracker.sent() == BOTH


def test_detached_rows_are_deleted_while_a_changed_query_waits(tracker: Tracker):
    start(tracker)
    tracker.owner.execute(REDEFINITIONS["function"][0].encode())
    tracker.drain()
    tracker.owner.execute("ALTER TABLE item DETACH PARTITION two")
    assert tracker.sent() == ["deleted 2"]


def test_unrelated_migrations_start_no_comparison(tracker: Tracker):
    start(tracker)
    tracker.owner.execute("""
        CREATE OR REPLACE VIEW base AS SELECT id FROM item;
        ALTER TABLE item ADD unused int; CREATE INDEX ON item (id); ANALYZE item; TRUNCATE three;
        CREATE OR REPLACE VIEW listed AS TABLE base; GRANT EXECUTE ON FUNCTION suffix TO PUBLIC""")
    assert not is_migrated(tracker)


def test_looking_for_migrations_waits_for_no_lock(tracker: Tracker):
    start(tracker)
    tracker.replica.execute("SET lock_timeout = 1")
    with tracker.owner.transaction():
        tracker.owner.execute("LOCK TABLE listed")
        assert not is_migrated(tracker)


def test_table_that_is_being_rebuilt_keeps_its_documents(tracker: Tracker):
    tracker.start()
    tracker.owner.execute("ALTER TABLE issue RENAME TO old; CREATE TABLE issue (LIKE old)")
    assert (tracker.sent(), is_migrated(tracker)) == ([], False)


@pytest.mark.parametrize("emptying", ["TRUNCATE country", "DROP TABLE country; CREATE TABLE country (id int)"])
def test_ignored_table_that_is_being_reloaded_keeps_its_documents(tracker: Tracker, emptying: str):
    tracker.owner.execute("CREATE TABLE country AS SELECT 1 AS id")
    tracker.start(
        query="SELECT i.id FROM issue i, country", sources=[source("issue", "id")], ignored=[["app", "country"]]
    )
    tracker.owner.execute(emptying.encode())
    assert (tracker.sent(), is_migrated(tracker)) == ([], False)


@pytest.mark.parametrize("table", ["country", "any_country"])
def test_ignored_partitioned_table_that_is_being_reloaded_keeps_its_documents(tracker: Tracker, table: str):
    tracker.owner.execute("""
        CREATE TABLE country (id int) PARTITION BY LIST (id);
        CREATE TABLE no_country PARTITION OF country FOR VALUES IN (0);
        CREATE TABLE any_country PARTITION OF country DEFAULT; INSERT INTO country VALUES (1)""")
    query = f"SELECT i.id FROM issue i, {table}"  # noqa: S608
    tracker.start(query=query, sources=[source("issue", "id")], ignored=[["app", table]])
    tracker.owner.execute("TRUNCATE country")
    assert (tracker.sent(), is_migrated(tracker)) == ([], False)


def test_ignored_view_whose_table_is_being_reloaded_keeps_its_documents(tracker: Tracker):
    tracker.owner.execute("CREATE TABLE country AS SELECT 1 AS id; CREATE VIEW place AS TABLE country")
    tracker.start(query="SELECT i.id FROM issue i, place", sources=[source("issue", "id")], ignored=[["app", "place"]])
    tracker.owner.execute("TRUNCATE country")
    assert (tracker.sent(), is_migrated(tracker)) == ([], False)


def test_ignored_table_that_a_function_returns_keeps_its_documents_during_a_migration(tracker: Tracker):
    tracker.owner.execute("""
        CREATE TABLE country AS SELECT 1 AS id;
        CREATE FUNCTION countries() RETURNS SETOF country STABLE LANGUAGE sql AS 'TABLE country'""")
    query = "SELECT i.id FROM issue i, countries()"
    tracker.start(query=query, sources=[source("issue", "id")], ignored=[["app", "country"]])
    tracker.owner.execute("TRUNCATE country; ALTER TABLE country ADD name text")
    assert (tracker.sent(), is_migrated(tracker)) == ([], False)


@pytest.mark.parametrize(
    "cover", ["CREATE VIEW cover AS SELECT FROM issue", "CREATE TABLE cover (); ALTER TABLE issue INHERIT cover"]
)
def test_source_under_an_ignored_view_or_parent_follows_its_migrations(tracker: Tracker, cover: str):
    tracker.owner.execute(cover.encode())
    tracker.start(query="SELECT id, title FROM issue", sources=[source("issue", "id")], ignored=[["app", "cover"]])
    tracker.owner.execute("ALTER TABLE issue ALTER title TYPE text USING CASE id WHEN 1 THEN 'x' ELSE title END")
    assert tracker.sent() == ["updated 1"]


@pytest.mark.parametrize("ignored", ["cover", "card"])
def test_source_that_is_a_partition_follows_the_columns_of_its_ignored_parent(tracker: Tracker, ignored: str):
    tracker.owner.execute("""CREATE TABLE card (id int PRIMARY KEY, color text) PARTITION BY RANGE (id);
                             CREATE TABLE own_card PARTITION OF card DEFAULT; INSERT INTO card VALUES (1, 'red');
                             CREATE VIEW cover AS SELECT id FROM card""")
    query = "SELECT id, color FROM own_card"
    tracker.start(query=query, sources=[source("own_card", "id")], ignored=[["app", ignored]])
    tracker.owner.execute("ALTER TABLE card DROP color, ADD color text DEFAULT 'blue'")
    assert tracker.sent() == ["updated 1"]


@pytest.mark.parametrize(
    ("creation", "migration"),
    [
        ("CREATE TYPE size AS (width int)", "ALTER TYPE size ADD ATTRIBUTE height int"),
        ("CREATE TABLE size (width int)", "ALTER TABLE size ADD height int"),
    ],
)
def test_source_follows_a_row_type_that_an_ignored_view_also_uses(tracker: Tracker, creation: str, migration: str):
    tracker.owner.execute(creation.encode())
    tracker.owner.execute("""ALTER TABLE issue ADD size size; UPDATE issue SET size = ROW(1) WHERE id = 1;
                             CREATE VIEW cover AS SELECT (size).width FROM issue""")
    tracker.start(query="SELECT id, size FROM issue", sources=[source("issue", "id")], ignored=[["app", "cover"]])
    tracker.owner.execute(migration.encode())
    assert tracker.sent() == ["updated 1"]


def correct_after_rename(tracker: Tracker, rename: str, title: str = "i.title") -> None:
    migration, old, new, renamed = RENAMES[rename]
    tracker.start(tenant="repository")
    tracker.owner.execute(migration.encode())
    assert tracker.refresh() == "failed"
    tracker.apply(
        tenant="repository",
        query=definition()["query"].replace(old, new).replace("i.title", title),
        sources=[renamed if each["table"] == "comment" else each for each in definition()["sources"]],
    )


@pytest.mark.parametrize("rename", RENAMES)
def test_changes_since_a_rename_reach_customers_once_the_capture_is_corrected(tracker: Tracker, rename: str):
    correct_after_rename(tracker, rename)
    assert (tracker.sent(), tracker.status()["is_held"]) == (["updated 2"], False)


def test_correction_that_also_changes_the_query_needs_consent(tracker: Tracker):
    correct_after_rename(tracker, "source", title="upper(i.title) AS title")
    assert (tracker.sent(), tracker.status()["is_held"]) == ([], True)


def test_selecting_another_column_under_the_same_name_needs_consent(tracker: Tracker):
    tracker.start(tenant="repository")
    tracker.apply(tenant="repository", query=definition()["query"].replace("i.title", "r.name AS title"))
    assert (tracker.sent(), tracker.status()["is_held"]) == ([], True)
