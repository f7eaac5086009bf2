"""The pytest plugin delivers a query capture's events to the test that caused them."""

import asyncio

import psycopg
import pytest
from psycopg.types.json import Jsonb

from relay.database.schema.migrate import migrate
from tests.support.markdown import snippet
from tests.support.schema.queries import ISSUE_TABLES
from tests.support.schema.tracker import definition
from tests.system.testing.application import run_pytest

TESTS = """
import os

import psycopg
import pytest


def execute(statement):
    with psycopg.connect(os.environ["TEST_DATABASE"]) as connection:
        connection.execute(statement)


@pytest.fixture(scope="session")
def outbox_destinations():
    return {"search": ["issues.*"]}


@pytest.fixture(autouse=True)
def clean(request):
    yield
    execute("TRUNCATE repository, issue" + getattr(request, "param", ""))


@pytest.mark.parametrize("clean", ["", ", outbox.query_capture, outbox.capture_document", ""], indirect=True)
def test_the_same_document_is_new_in_every_test(outbox):
    execute("INSERT INTO repository VALUES (1, 'web'); INSERT INTO issue VALUES (7, 1, 'crash')")
    assert outbox.delivered("issues.created").entity_key == "issues:7"
    execute("UPDATE repository SET is_private = true")
    outbox.nothing_waits()
    outbox.timeout_s = 0
    assert outbox.delivered("issues.deleted").entity_key == "issues:7"
    outbox.timeout_s = 10
    execute("UPDATE repository SET is_private = false")
    outbox.delivered("issues.created")


def test_a_failing_query_is_explained(outbox):
    execute("ALTER TABLE issue RENAME title TO subject; INSERT INTO issue VALUES (7, 1, 'crash')")
    outbox.timeout_s = 0.5
    with pytest.raises(pytest.fail.Exception, match="issues cannot be sent: .*i.title"):
        outbox.nothing_waits()
"""


@pytest.mark.long
def test_plugin_delivers_documents_despite_cleaners_and_explains_a_failure(new_database, tmp_path):
    asyncio.run(migrate(new_database))
    with psycopg.connect(new_database) as connection:
        connection.execute(ISSUE_TABLES)
        connection.execute("SELECT outbox.capture_query('issues', %s)", [Jsonb(definition("public"))])
    (tmp_path / "conftest.py").write_text(snippet("docs/produce/testing.md", "conftest"))
    (tmp_path / "test_issues.py").write_text(TESTS)
    printed = run_pytest(tmp_path, TEST_DATABASE=new_database)
    assert printed.splitlines()[-1].startswith("4 passed"), printed
