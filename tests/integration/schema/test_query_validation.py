"""Which queries a query capture accepts, warns about or rejects, given the parse trees of a real PostgreSQL."""

from collections.abc import AsyncIterator

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from relay.captures.query_validation import Validation, validate_query
from relay.captures.steps import Obstacle
from relay.config.captures import CaptureSettings
from relay.database.connection.pool import Database
from relay.operator.captures.query_parsing import parse_query
from tests.support.schema.captured import Shop, fetch_value, shop_dsn
from tests.support.schema.queries import ISSUE_QUERY, ISSUE_TABLES, issue_capture

__all__ = ["shop_dsn"]  # fixture

OBJECTS = """
CREATE TABLE "Odd %s (Name)" (":relid" varchar, "{x}" text);
CREATE TABLE event (id bigint, at date) PARTITION BY RANGE (id);
CREATE TABLE event_low PARTITION OF event FOR VALUES FROM (0) TO (100);
CREATE TABLE special_comment () INHERITS (comment);
CREATE TABLE secret (id bigint);
ALTER TABLE secret ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE VIEW public_issue AS SELECT i.* FROM issue i JOIN repository r ON r.id = i.repo_id WHERE NOT r.is_private;
CREATE VIEW nested AS SELECT id FROM public_issue;
CREATE VIEW recent AS SELECT id FROM event WHERE at > current_date;
CREATE VIEW constants AS SELECT id, timestamptz '2020-02-01' a, interval '1 day' b, bytea 'a' c FROM issue;
CREATE MATERIALIZED VIEW stored AS SELECT id FROM issue;
CREATE FUNCTION opaque(bigint) RETURNS bigint STABLE LANGUAGE sql AS 'SELECT $1';
CREATE FUNCTION pure(bigint) RETURNS bigint IMMUTABLE LANGUAGE sql AS 'SELECT $1';
CREATE FUNCTION unmarked(bigint, bigint) RETURNS bigint LANGUAGE sql AS 'SELECT $1';
CREATE OPERATOR ### (LEFTARG = bigint, RIGHTARG = bigint, FUNCTION = unmarked);
CREATE FUNCTION comments(bigint) RETURNS bigint STABLE RETURN (SELECT count(*) FROM comment WHERE issue_id = $1);
"""
ISSUE = {"app.issue": "id"}
COMMENTS = ISSUE | {"app.comment": "issue_id"}
REPOSITORY = ISSUE | {"app.repository": {"id": "app.issue.repo_id"}}
PARENT = "SELECT i.id, p.title FROM issue i LEFT JOIN issue p ON p.id = i.repo_id"


@pytest.fixture(scope="module")
async def owner(shop_dsn: str) -> AsyncIterator[Database]:
    shop = Shop(shop_dsn)
    shop.owner.execute((ISSUE_TABLES + OBJECTS).encode())
    shop.close()
    async with Database(make_conninfo(shop_dsn, user="capture_owner", options="-c search_path=app"), name="t") as pool:
        yield pool


async def validate(owner: Database, query: str, sources: dict, **options: object) -> Validation | Obstacle:
    declared = CaptureSettings(**{"query": query, "key": "id", "sources": sources} | options).resolve("issues")
    parsed = await parse_query(owner, declared.query)
    return parsed if isinstance(parsed, Obstacle) else validate_query(declared, parsed)


async def complaints(owner: Database, query: str, sources: dict, **options: object) -> str:
    result = await validate(owner, query, sources, **options)
    if isinstance(result, Obstacle):
        return f"{result.kind}: {result.advice}"
    return "\n".join([*(f"error: {it}" for it in result.errors), *(f"warning: {it}" for it in result.warnings)])


CORRECT = [
    (ISSUE_QUERY, issue_capture("app")["sources"]),
    ("/* a /* nested; */ comment */ SELECT id FROM issue; -- it's done;", ISSUE),
    (r"SELECT id, '%s %(a)s $1 {database} ${X}; --' a, $q$;'$q$ b, E'\';' c FROM issue WHERE title LIKE '%';", ISSUE),
    ('SELECT ":relid" AS id, "{x}" AS ":funcid" FROM "Odd %s (Name)"', {'app."Odd %s (Name)"': ":relid"}),
    ("WITH c AS (SELECT issue_id id, count(*) FROM comment GROUP BY 1) SELECT * FROM issue JOIN c USING (id)",
     COMMENTS),
    ("WITH RECURSIVE n (i) AS (SELECT 1 UNION SELECT i + 1 FROM n WHERE i < 3) SELECT id, ARRAY(TABLE n) FROM issue",
     ISSUE),
    ("SELECT i.id, json_agg(c.body) FROM issue i LEFT JOIN comment c ON c.issue_id = i.id GROUP BY i.id", COMMENTS),
    ("SELECT id FROM issue WHERE views > 5 UNION SELECT id FROM issue WHERE title = 'today'", ISSUE),
    ("""SELECT id, (SELECT count(*) FROM comment WHERE issue_id = i.id),
               (SELECT body FROM comment WHERE issue_id = i.id ORDER BY id LIMIT 1) FROM issue i""", COMMENTS),
    (PARENT, {"app.issue": ["id", {"id": "app.issue.repo_id"}]}),
    ("SELECT id FROM nested", REPOSITORY),
    ("""SELECT DISTINCT ON (c.issue_id) i.id, count(*) OVER (PARTITION BY c.body, i.id)
          FROM issue i JOIN comment c ON c.issue_id = i.id""", COMMENTS),
    ("""SELECT id, n FROM issue i,
       LATERAL (SELECT issue_id, rank() OVER (ORDER BY id) n FROM comment WHERE issue_id = i.id) c""", COMMENTS),
    ("SELECT id, rank() OVER (PARTITION BY repo_id ORDER BY views) FROM issue",
     {"app.issue": ["id", {"repo_id": "app.issue.repo_id"}]}),
    ("SELECT i.id::text FROM issue i JOIN comment c ON c.issue_id::numeric = i.id AND c.body = i.title", COMMENTS),
    ("SELECT id FROM issue i WHERE id IN (SELECT issue_id FROM comment c WHERE c.body = i.title)", COMMENTS),
    ("SELECT id FROM issue i WHERE id IN (SELECT issue_id FROM comment c WHERE c.id <> i.id)", COMMENTS),
    ("SELECT coalesce(i.id, c.issue_id) AS id FROM issue i FULL JOIN comment c ON c.issue_id = i.id", COMMENTS),
    ("SELECT id, pure(id), comments(id), concat(title, views), current_user FROM issue", COMMENTS),
    ("SELECT id, to_char(at, 'YYYY'), age(at, '2020-01-01'::date) FROM event_low", {"app.event": "id"}),
    ("SELECT id, x FROM issue, LATERAL unnest(ARRAY[views]) x, (VALUES (1), (2)) v", ISSUE),
    (f"SELECT id, {' || '.join(['title'] * 1200)} FROM issue", ISSUE),  # noqa: S608
]  # fmt: skip


@pytest.mark.parametrize(("query", "sources"), CORRECT, ids=range(len(CORRECT)))
async def test_a_correct_query_gets_no_complaint(owner: Database, query: str, sources: dict):
    assert await complaints(owner, query, sources) == ""


MISTAKES = [
    ("SELECT id FROM issue WHERE EXISTS (SELECT FROM label)", ISSUE, "error: the query reads app.label"),
    ("SELECT id FROM nested", ISSUE, "error: the query reads app.repository"),
    ("SELECT id, comments(id) FROM issue", ISSUE, "error: the query reads app.comment"),
    ("SELECT id FROM event", {"app.event_low": "id"}, "error: the query reads app.event,"),
    ("SELECT id FROM stored", ISSUE, "error: the query reads the materialized view app.stored"),
    ("SELECT title FROM issue", ISSUE, "error: the query returns no column id, only title"),
    ("SELECT ARRAY[id] AS id FROM issue", ISSUE, "error: the key id is an array, a row or JSON"),
    ("SELECT to_jsonb(title) AS id FROM issue", ISSUE, "error: the key id is an array, a row or JSON"),
    ("SELECT id FROM nested", ISSUE | {"app.repository": "id"},
     "error: the link from app.repository.id does not match the query, which joins app.repository.id with app."),
    ("SELECT id FROM nested", ISSUE | {"app.repository": {"id": "app.issue.views"}}, "error: the link from app.repo"),
    ("SELECT id::text, ARRAY(SELECT body FROM comment WHERE issue_id = i.id) FROM issue i",
     ISSUE | {"app.comment": "id"},
     "error: the link from app.comment.id does not match the query, which joins app.comment.issue_id with the key"),
    ("SELECT 'i-' || id AS id FROM issue UNION ALL SELECT concat('c-', issue_id) FROM comment", COMMENTS,
     "error: the query computes its key, so app.issue.id does not contain it"),
    ("SELECT id, now() FROM issue", ISSUE, "error: the query uses the current time"),
    ("SELECT id FROM recent", {"app.event": "id"}, "error: the query uses the current time"),
    ("SELECT id, age(at) FROM event", {"app.event": "id"}, "error: the query uses the current time"),
    ("SELECT id FROM event WHERE at > 'Today'", {"app.event": "id"}, "error: the query uses the current time"),
    ("SELECT id FROM issue ORDER BY random()", ISSUE, "error: the query calls the volatile function random()"),
    ("SELECT id, id ### 1 FROM issue", ISSUE, "error: the query calls the volatile function app.unmarked"),
    ("SELECT id FROM issue TABLESAMPLE system (1)", ISSUE, "error: the query calls the volatile function"),
    ("SELECT id FROM issue LIMIT 5", ISSUE, "error: the query has a LIMIT"),
    ("SELECT id FROM issue FOR SHARE", ISSUE, "error: the query locks rows"),
    ("SELECT id FROM secret", {"app.secret": "id"}, "rejected: the query fails (query would be affected by row-level"),
    ("SELECT id, later FROM issue", ISSUE, "missing_column: "),
    ("SELECT 1 AS id FROM pg_authid", ISSUE, "rejected: the query fails (permission denied"),
    ("SELECT id, id FROM issue", ISSUE, 'rejected: the query fails (column "id" specified more than once'),
    ("DELETE FROM issue RETURNING id", ISSUE, "rejected: the query fails (syntax error"),
    ("SELECT id FROM later", ISSUE, "missing_table: "),
    ("SELECT id, opaque(id) FROM issue", ISSUE, "warning: the tables that app.opaque(bigint) reads cannot be checked"),
    ("SELECT id, rank() OVER (ORDER BY views) FROM issue", ISSUE, "warning: a window function or DISTINCT ON"),
    ("SELECT id FROM (SELECT DISTINCT ON (repo_id) id FROM issue) i GROUP BY id", ISSUE, "warning: a window function"),
    (PARENT, ISSUE, "warning: the query reads app.issue more often than it has links"),
    ("SELECT i.id, b.name FROM issue i JOIN repository a ON a.id = i.repo_id JOIN repository b ON b.id = i.views",
     REPOSITORY, "warning: the query reads app.repository more often than it has links"),
    ("""SELECT i.id, c.body, c.id = (SELECT max(id) FROM comment WHERE issue_id = i.id) AS is_latest
          FROM issue i JOIN comment c ON c.id = i.views""",
     COMMENTS, "warning: the query reads app.comment more often than it has links"),
]  # fmt: skip


@pytest.mark.parametrize(("query", "sources", "complaint"), MISTAKES, ids=range(len(MISTAKES)))
async def test_a_mistake_is_named(owner: Database, query: str, sources: dict, complaint: str):
    assert (await complaints(owner, query, sources)).startswith(complaint)


@pytest.mark.parametrize("name", ["label", "stored", "nested", "event"])
async def test_an_ignored_relation_needs_no_link(owner: Database, name: str):
    query = f"SELECT id, (SELECT count(*) FROM {name}) FROM issue"  # noqa: S608
    assert await complaints(owner, query, ISSUE, ignored=[f"app.{name}"]) == ""


async def test_customers_never_get_columns_that_are_added_later(owner: Database):
    assert "would reach customers" in await complaints(owner, "SELECT i.* FROM issue i", ISSUE, tenant="title")
    assert await complaints(owner, "SELECT * FROM (SELECT id, title FROM issue) i", ISSUE, tenant="title") == ""


@pytest.mark.parametrize(
    ("query", "origin"),
    [
        ("WITH c AS (SELECT issue_id FROM comment GROUP BY 1) SELECT issue_id AS id FROM c", "app.comment.issue_id"),
        ("SELECT id + 1 AS id FROM issue", "None"),
        ("SELECT id FROM issue UNION SELECT issue_id FROM comment", "None"),
    ],
)
async def test_the_key_has_an_origin_only_if_one_column_contains_every_key(owner: Database, query: str, origin: str):
    shape = (await validate(owner, query, COMMENTS)).shape
    assert (str(shape.key_origin), shape.columns, shape.search_path) == (origin, {"id": "number"}, "app")


async def test_the_shape_does_not_depend_on_the_session(owner: Database, shop_dsn: str):
    settings = "search_path=app timezone=Asia/Tokyo intervalstyle=sql_standard bytea_output=escape"
    options = " ".join(f"-c {each}" for each in settings.split())
    async with Database(make_conninfo(shop_dsn, user="capture_owner", options=options), name="t") as other:
        first, second = [(await validate(each, "TABLE constants", ISSUE)).shape for each in (owner, other)]
    assert first == second


async def test_a_user_without_temporary_objects_can_validate(owner: Database, shop_dsn: str):
    with psycopg.connect(shop_dsn, autocommit=True) as admin:
        admin.execute(f"REVOKE TEMPORARY ON DATABASE {admin.info.dbname} FROM PUBLIC".encode())
        assert await complaints(owner, "SELECT id FROM issue", ISSUE) == ""
        assert fetch_value(admin, "SELECT count(*) FROM pg_class WHERE relname LIKE 'outbox_query%%'") == 0
