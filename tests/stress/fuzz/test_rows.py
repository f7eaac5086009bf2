"""Fuzz job inserts: each row is either rejected by a named constraint or delivered byte for byte by a real replica."""

import json
from collections.abc import Collection
from typing import Any

import psycopg
from hypothesis import given
from hypothesis import strategies as st
from psycopg import errors, sql
from psycopg.types.json import Jsonb

from tests.stress.fuzz.common import NASTY_STRINGS, Fuzz, count_outcome, texts
from tests.support.installation import Installation
from tests.support.queries import Connection, value
from tests.support.raw_requests import RawRecorder, Request, differences, sequence
from tests.support.sink import listening
from tests.support.waiting import eventually

MIB = 1_048_576
_LOGIN = "fuzz_producer"
_PATIENCE_S = 120
# Errors that come from column types instead of constraints: invalid JSON, invalid text, or an out-of-range number.
_BY_TYPE = (
    errors.InvalidTextRepresentation, errors.UntranslatableCharacter, errors.NumericValueOutOfRange,
    errors.StatementTooComplex,
)  # fmt: skip


def _sized(text: str, limit: int) -> st.SearchStrategy[str]:
    return st.integers(limit - 1, limit + 1).map(lambda size: (text * size)[:size])


_tokens = st.from_regex(r"[!#$%&'*+.^_`|~0-9A-Za-z-]{1,12}", fullmatch=True)
_visible = st.from_regex(r"[!-~]([ -~\t]{0,20}[!-~])?", fullmatch=True)
_key_texts = st.from_regex(r"[!#-+\-/:<-\[\]-~]{1,30}", fullmatch=True)
_headers: st.SearchStrategy[Any] = st.one_of(
    st.dictionaries(_tokens, _visible, max_size=4),
    st.dictionaries(_tokens | texts, st.one_of(_visible, texts, st.integers(), st.none()), max_size=3),
    st.integers(7990, 8200).map(lambda size: {"X-A": "v" * size}),
    st.integers(100, 400).map(lambda count: {f"X-{number}": "v" for number in range(count)}),
    st.sampled_from([[], "x", 1, None]),
)
_json = st.recursive(
    st.one_of(st.none(), st.booleans(), st.integers(), st.floats(), texts),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(texts, inner, max_size=3),
    max_leaves=6,
)
_payloads = st.one_of(
    _json.map(json.dumps), _json.map(lambda each: json.dumps(each, ensure_ascii=False, indent=1)), texts,
    st.sampled_from([r'"\u0000"', r'{"a": 1, "a": 2.50}', " [1e400 ] ", "[" * 99_999, "[" * 900 + "]" * 900, "{}"]),
    st.sampled_from([MIB - 2] * 1 + [10] * 20).flatmap(lambda size: _sized("é", size // 2).map('"{}"'.format)),
)  # fmt: skip
_bodies = st.one_of(
    st.binary(max_size=60), st.sampled_from([b"", b"\0", bytes(range(256)), b"\r\n\r\nPOST / HTTP/1.1"])
)
_OPTIONAL: dict[str, st.SearchStrategy[Any]] = {
    "entity_key": st.one_of(st.none(), texts, st.text(max_size=30), _sized("é", 256), _sized("x", 512)),
    "headers": _headers.map(Jsonb) | st.none(),
    "idempotency_key": st.one_of(st.none(), _key_texts, texts, _sized("k", 255)),
    "run_at": st.sampled_from([None, "-infinity", "2001-01-01", "infinity", "4714-11-24 BC"]),
    "priority": st.integers(-1, 4) | st.sampled_from([None, 40_000]),
    "max_attempts": st.sampled_from([None, 1, 1000, 0, 1001, 2**40]),
    "traceparent": texts | st.from_regex(r"0[01]-[0-9a-f]{32}-[0-9a-f]{16}-0[01]", fullmatch=True),
    "tracestate": texts | st.from_regex(r"[a-z]{1,9}=[!-+]{1,20}", fullmatch=True),
}
_right_topics = st.from_regex(r"[A-Za-z0-9_][A-Za-z0-9_.:/-]{0,30}", fullmatch=True)
_topics = st.one_of(_right_topics, _right_topics, _right_topics, _right_topics, texts, _sized("t", 255))
_content = st.one_of(
    st.fixed_dictionaries({"payload": _payloads}),
    st.fixed_dictionaries({"body": _bodies, "content_type": st.one_of(_visible, texts, _sized("c", 255))}),
    st.fixed_dictionaries({"payload": _payloads, "content_type": st.none() | _visible}),
    st.fixed_dictionaries({}, optional={"payload": _payloads, "body": _bodies}),
)
_columns = st.builds(
    lambda first, content, more: {**first, **content, **more},
    st.fixed_dictionaries(
        {"topic": _topics, "destination": st.sampled_from(["fuzz"] * 30 + [None] * 3 + NASTY_STRINGS[:9])}
    ),
    _content,
    st.fixed_dictionaries({}, optional=_OPTIONAL),
)


async def test_job_row_is_rejected_by_a_named_constraint_or_delivered_byte_for_byte(
    fuzz: Fuzz, installation: Installation, connection: Connection
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('fuzz', '{*}')")
    await connection.execute(f"CREATE ROLE {_LOGIN} LOGIN IN ROLE outbox_producer".encode())
    let_in: dict[int, dict[str, Any]] = {}
    with psycopg.connect(installation.dsn, user=_LOGIN, autocommit=True) as producer:

        @given(_columns)
        def check(columns: dict[str, Any]) -> None:
            _insert(producer, columns, let_in)

        fuzz(check, share=0.03)

    requests = await _deliver(installation, let_in)
    assert len(requests) == len(let_in)
    for request in requests:
        columns = let_in[sequence(request)]
        assert differences(request, columns) == [], (columns, request)
    assert await value(connection, "SELECT count(*) FROM outbox.attempt") == 0


def _insert(producer: psycopg.Connection[Any], columns: dict[str, Any], let_in: dict[int, dict[str, Any]]) -> None:
    statement = sql.SQL("INSERT INTO outbox.job ({}) VALUES ({}) RETURNING id").format(
        sql.SQL(", ").join(map(sql.Identifier, columns)), sql.SQL(", ").join(sql.Placeholder() * len(columns))
    )
    try:
        row = producer.execute(statement, list(columns.values())).fetchone()
    except errors.CheckViolation as refused:
        named = refused.diag.constraint_name or ""
        if not named.startswith("job_"):
            raise
        count_outcome("refused by name")
    except _BY_TYPE:
        count_outcome("refused by type")
    except (psycopg.DataError, UnicodeEncodeError) as error:  # psycopg itself rejects NUL and lone surrogates.
        if getattr(error, "sqlstate", None):
            raise
        count_outcome("refused by the driver")
    else:
        assert row is not None
        count_outcome("let in")
        if columns["destination"] in ("fuzz", None):
            let_in[row[0]] = columns


async def _deliver(installation: Installation, jobs: Collection[int]) -> list[Request]:
    wire = RawRecorder()
    async with listening(wire.take) as port:
        fuzzed = {"url": f"http://127.0.0.1:{port}/", "topics": ["*"], "secrets": [], "signed": False}
        installation.base_settings = {}
        installation.configure({"fuzz": fuzzed})
        replica = await installation.start()

        def have_arrived() -> bool:
            assert replica.process.poll() is None, (replica.events[-5:], replica.stray)
            return wire.has(*jobs)

        await eventually(have_arrived, within_s=_PATIENCE_S + len(jobs) / 50, every_s=0.1)
    return wire.requests
