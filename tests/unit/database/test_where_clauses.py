"""Every UPDATE and DELETE has a WHERE clause, because servers with the `safeupdate` extension reject any other."""

import re

import pytest

from relay.database.statements import FRAGMENTS, SQL
from tests.support.repository import ROOT

_WRITE = re.compile(r"\bDELETE\s+FROM\b|\bUPDATE\s+(?:ONLY\s+)?(?!SET\b)\S+(?:\s+AS)?(?:\s+\w+)?\s+SET\b")
_COMMENT_OR_STRING = re.compile(r"--.*|'[^']*'")
_FOLDERS = ("relay", "schema", "producers/python/outbox_producer")


def _has_where(rest: str) -> bool:
    """Returns whether the statement that `rest` continues has a WHERE outside of its subqueries."""
    depth = 0
    for token in re.findall(r"[();]|\bWHERE\b", rest):
        depth += {"(": 1, ")": -1}.get(token, 0)
        if depth < 0 or (depth == 0 and token in {";", "WHERE"}):
            return token == "WHERE"
    return False


def writes_without_where(text: str) -> list[str]:
    code = _COMMENT_OR_STRING.sub("", text)
    return [write[0] for write in _WRITE.finditer(code) if not _has_where(code[write.end() :])]


def test_no_statement_function_or_migration_updates_or_deletes_without_where():
    files = [file for folder in _FOLDERS for file in (ROOT / folder).rglob("*.sql")]

    assert {"visit_breakers.sql", "history.sql", "delete_jobs.sql"} <= {file.name for file in files}
    # A fragment's WHERE clause can be in the statement that includes it.
    texts = [(file.name, file.read_text()) for file in files if file.stem not in FRAGMENTS]
    texts += [(name, text.decode()) for name, text in SQL.items()]
    assert [(name, write) for name, text in texts for write in writes_without_where(text)] == []


@pytest.mark.parametrize(
    "text",
    [
        "UPDATE t v SET a = (SELECT b FROM u WHERE c)",
        "UPDATE t SET a = 'WHERE' -- WHERE",
        "WITH d AS (DELETE FROM t RETURNING a) SELECT FROM d WHERE a",
        "DELETE FROM t; DELETE FROM u WHERE a",
    ],
)
def test_where_of_a_subquery_comment_or_other_statement_does_not_count(text):
    assert len(writes_without_where(text)) == 1
