"""Checks the producer contract in docs/produce/contract.md against the database."""

import re

import psycopg
import pytest

from tests.integration.schema.privileges import WRITABLE
from tests.support.markdown import snippet, table
from tests.support.queries import Connection, rows
from tests.support.repository import ROOT

TEXT = (ROOT / "docs" / "produce" / "contract.md").read_text()


def test_documented_columns_match_the_columns_that_a_producer_may_write() -> None:
    # test_defaults.py checks that the database rejects a producer's value in every other column.
    assert {row[0].strip("`") for row in table("docs/produce/contract.md", "column")} == WRITABLE


async def test_producer_can_run_the_documented_insert_example(connection: Connection, producer: Connection) -> None:
    await producer.execute("CREATE TEMP TABLE orders (id int, status text)")
    await producer.execute(snippet("docs/produce/README.md", "event").encode())
    assert await rows(connection, "SELECT topic, entity_key, status FROM outbox.job") == [
        ("order.paid", "orders:42", "unrouted")
    ]


async def test_documented_error_matches_the_error_that_postgresql_raises(producer: Connection) -> None:
    [(expected, sqlstate)] = re.findall(r"ERROR: (.*?)  \(SQLSTATE (\d+)\)", TEXT)
    with pytest.raises(psycopg.Error) as refused:
        await producer.execute("INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('x', '', '{}')")
    assert (refused.value.diag.message_primary, refused.value.sqlstate) == (expected, sqlstate)


def test_page_that_the_contract_links_to_mentions_every_job_status() -> None:
    [rule] = re.findall(r"(.*)\s+THEN 'job_status_is_known'", (ROOT / "schema" / "job.sql").read_text())
    assert "../concepts.md#job-statuses-and-lifecycle" in TEXT
    concepts = (ROOT / "docs" / "concepts.md").read_text()
    assert set(re.findall(r"'(\w+)'", rule)) <= set(re.findall(r"`(\w+)`", concepts))
