"""`outbox.assert_schemas_match`, and its example in docs/produce/schemas.md."""

import json
import sys

import pytest

from relay.errors import RelayError
from relay.testing.schemas import load_test_schemas
from tests.support.markdown import snippet
from tests.system.testing.application import run_pytest

SCHEMA = {"type": "object", "properties": {"order_id": {"type": "integer"}}}
TESTS = """

def insert(dsn, topic, payload=None, body=None):
    with psycopg.connect(dsn) as connection:
        connection.execute(
            "INSERT INTO outbox.job (tenant, topic, payload, body, content_type) VALUES ('acme', %s, %s, %s, %s)",
            [topic, payload, body, body and "text/plain"],
        )


@pytest.fixture(scope="session")
def outbox_destinations():
    return {"test": ["other"]}


def test_mismatch_is_delivered_but_fails_the_assertion(outbox, outbox_dsn):
    outbox.timeout_s = 60
    outbox.add_endpoint("acme")
    insert(outbox_dsn, "order.shipped", '{"order_id": "42"}')
    assert len(outbox.received_by("acme")) == 1
    with pytest.raises(pytest.fail.Exception, match=r"order.shipped.*at \\$.order_id: '42' is not of type 'integer'"):
        outbox.assert_schemas_match()


def test_body_that_is_not_json_fails(outbox, outbox_dsn):
    insert(outbox_dsn, "order.shipped", body=b"\\xff")
    with pytest.raises(pytest.fail.Exception, match="not JSON"):
        outbox.assert_schemas_match()


def test_erased_job_is_ignored(outbox, outbox_dsn):
    insert(outbox_dsn, "order.shipped", "{}")
    with psycopg.connect(outbox_dsn) as connection:
        connection.execute("UPDATE outbox.job SET payload = NULL, body = '', claims = 1 WHERE status = 'discarded'")
    insert(outbox_dsn, "order.shipped", "{}")
    assert outbox.assert_schemas_match() == 1


def test_copies_count_once_and_other_topics_and_earlier_tests_are_ignored(outbox, outbox_dsn):
    outbox.add_endpoint("acme")
    outbox.add_endpoint("acme")
    insert(outbox_dsn, "order.shipped", "{}")
    insert(outbox_dsn, "other", "[]")
    assert outbox.assert_schemas_match() == 1
"""


@pytest.mark.long
def test_plugin_validates_the_jobs_of_each_test(new_database, tmp_path):
    (tmp_path / "schemas").mkdir()
    (tmp_path / "schemas/order-shipped.json").write_text(json.dumps(SCHEMA))
    (tmp_path / "conftest.py").write_text(snippet("docs/produce/testing.md", "conftest"))
    (tmp_path / "test_shop.py").write_text(snippet("docs/produce/schemas.md", "plugin") + TESTS)
    printed = run_pytest(tmp_path, TEST_DATABASE=new_database)
    assert printed.splitlines()[-1].startswith("5 passed"), printed


@pytest.mark.parametrize(
    ("endpoints", "message"),
    [
        (["a"], "no topic has a schema"),
        ({"topics": {"a": {"schema": "a.json"}}}, "outbox_endpoints: topics.a.schema: .*expected a JSON Schema"),
        ({"topics": {"a": {"schema": {"type": "text"}}}}, "invalid JSON Schema"),
    ],
)
def test_assertion_fails_without_usable_schemas(endpoints, message):
    with pytest.raises(RelayError, match=message):
        load_test_schemas(endpoints)


def test_assertion_fails_without_jsonschema(monkeypatch):
    monkeypatch.setitem(sys.modules, "jsonschema", None)
    with pytest.raises(RelayError, match=r"pip install '.\[schemas\]'"):
        load_test_schemas({"topics": {"a": {"schema": SCHEMA}}})
