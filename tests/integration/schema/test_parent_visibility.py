"""The recipe in docs/produce/mirroring.md that copies a parent table's visibility into a captured table."""

import asyncio

import psycopg
import pytest

from tests.support.markdown import snippet
from tests.support.schema.captured import Shop, fetch_value, shop, shop_dsn
from tests.support.waiting import eventually

__all__ = ["shop", "shop_dsn"]  # fixtures

HIDE, ADD = "UPDATE projects SET is_public = false WHERE id = 1", "INSERT INTO issues VALUES (2, 1)"


@pytest.fixture(autouse=True)
def tables(shop: Shop):
    shop.owner.execute("""
        CREATE TABLE projects (id int PRIMARY KEY, is_public boolean NOT NULL);
        CREATE TABLE issues (id int PRIMARY KEY, project_id int REFERENCES projects ON DELETE CASCADE);
        INSERT INTO projects VALUES (1, true), (2, false); INSERT INTO issues VALUES (1, 1)""")
    shop.owner.execute(snippet("docs/produce/mirroring.md", "parent").replace("= public,", "= app,"))
    shop.owner.execute("SELECT outbox.capture('issues', shape => 'row')")


def visibility(shop: Shop):
    """Returns the visibility in each issue's latest event."""
    return {each["id"]: each["project_is_public"] for each in shop.payloads()}


@pytest.mark.parametrize("change", [HIDE, "UPDATE issues SET project_id = 2"])
def test_issue_gets_an_event_when_it_becomes_private(shop: Shop, change):
    shop.writer.execute(change)
    assert visibility(shop) == {1: False}


def test_writer_needs_no_privilege_on_the_parent_table(shop: Shop):
    shop.owner.execute("REVOKE ALL ON projects FROM capture_writer")
    shop.writer.execute("SET search_path = ''; INSERT INTO app.issues VALUES (2, 1)")
    assert visibility(shop) == {2: True}


def test_deleting_a_project_still_cascades(shop: Shop):
    shop.writer.execute("DELETE FROM projects")
    assert [each.topic for each in shop.events()] == ["issues.deleted"]


@pytest.mark.parametrize(("first", "second"), [(HIDE, ADD), (ADD, HIDE)])
async def test_issue_added_while_its_project_becomes_private_is_private(shop: Shop, first, second):
    shop.writer.execute(f"BEGIN; {first}")
    waiting = asyncio.create_task(asyncio.to_thread(shop.owner.execute, second))
    pid = shop.owner.info.backend_pid
    await eventually(lambda: fetch_value(shop.admin, "SELECT pg_blocking_pids(%s)", pid), "the lock wait")
    shop.writer.execute("COMMIT")
    await waiting
    assert visibility(shop) == {1: False, 2: False}


def test_repeatable_read_transaction_fails_instead_of_missing_a_new_issue(shop: Shop):
    shop.owner.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM issues")
    shop.writer.execute(ADD)
    with pytest.raises(psycopg.errors.SerializationFailure):
        shop.owner.execute(HIDE)
