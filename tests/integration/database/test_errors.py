"""PostgreSQL and psycopg errors are translated into user-facing messages, unless they indicate a bug."""

from pathlib import Path

import psycopg
import pytest
from psycopg import errors
from psycopg.types.json import Jsonb

from relay.database.connection.errors import to_relay_error
from relay.database.connection.invalid_text import translate_text_errors
from relay.database.connection.pool import Database
from relay.database.connection.user_errors import translate_user_errors
from relay.database.schema.endpoints import translate_endpoint_errors
from relay.errors import ConfigError, DatabaseUnavailableError, InvalidFieldError, RelayError
from tests.support.queries import Connection


async def explanation(connection: Connection, statements: bytes) -> RelayError:
    with pytest.raises(psycopg.Error) as caught:
        await connection.execute(statements)
    return to_relay_error(caught.value)


async def test_statement_timeout_error_mentions_the_statement_timeout_s_setting(connection: Connection) -> None:
    found = await explanation(connection, b"SET LOCAL statement_timeout = 50; SELECT pg_sleep(60)")
    assert isinstance(found, DatabaseUnavailableError)
    assert str(found).endswith("see database.statement_timeout_s")


async def test_exhausted_sequence_error_includes_the_sequence_name(connection: Connection) -> None:
    found = await explanation(
        connection, b"CREATE TEMP SEQUENCE ids MAXVALUE 2 START 2; SELECT nextval('ids'), nextval('ids')"
    )
    assert str(found).endswith('nextval: reached maximum value of sequence "ids" (2)')


async def test_out_of_range_value_is_not_reported_as_database_unavailable(connection: Connection) -> None:
    found = await explanation(connection, b"SELECT '40000'::smallint")
    assert not isinstance(found, DatabaseUnavailableError)
    assert str(found).startswith("the database rejected a value or returned an invalid one: ")


@pytest.mark.parametrize("text", ["a\0b", "a\ud83db"], ids=["NUL", "half of a surrogate pair"])
async def test_text_that_psycopg_cannot_send_raises_an_error_with_the_field_name(
    connection: Connection, text: str
) -> None:
    given = {"by": "ada", "why": text}
    with (
        pytest.raises(InvalidFieldError, match="expected UTF-8 text without NUL") as caught,
        translate_text_errors(given.items),
    ):
        await connection.execute("SELECT %(by)s::text, %(why)s::text", given)
    assert caught.value.field == "why"


async def test_nul_in_nested_json_raises_an_error_with_the_field_name(connection: Connection) -> None:
    given = {"by": "ada", "filter": {"any": [{"a\0b": 1}]}}
    with pytest.raises(InvalidFieldError) as caught, translate_text_errors(given.items):
        await connection.execute("SELECT %s", [Jsonb(given["filter"])])
    assert caught.value.field == "filter"


async def test_statement_timeout_is_not_translated_into_a_user_error(connection: Connection) -> None:
    with pytest.raises(errors.QueryCanceled), translate_user_errors():
        await connection.execute(b"SET LOCAL statement_timeout = 50; SELECT pg_sleep(60)")


async def test_add_endpoint_before_the_first_sync_tells_the_operator_to_run_sync(connection: Connection) -> None:
    with pytest.raises(RelayError, match=r"set endpoints\.enabled and run `relay sync`"), translate_endpoint_errors():
        await connection.execute("SELECT outbox.add_endpoint('acme', 'https://acme.invalid/')")


async def test_unrelated_check_violation_is_not_translated_into_an_endpoint_error(connection: Connection) -> None:
    with pytest.raises(errors.CheckViolation), translate_endpoint_errors():
        await connection.execute(b"CREATE TEMP TABLE own (n int CHECK (n > 0)); INSERT INTO own VALUES (0)")


async def test_connection_timeout_error_includes_the_database_host(tmp_path: Path) -> None:
    async with Database(f"host={tmp_path} dbname=app", name="test") as database:
        with pytest.raises(DatabaseUnavailableError, match=f"the database at {tmp_path}.*could not be reached within"):
            await database.wait_until_connected(0.05)


async def test_connection_error_explains_that_the_dsn_file_is_missing(tmp_path: Path) -> None:
    file = tmp_path / "dsn"
    file.write_text(f"host={tmp_path} dbname=app")

    def dsn() -> str:
        if not file.exists():
            raise ConfigError("database.dsn: the file does not exist")
        return file.read_text()

    async with Database(dsn, name="test") as database:
        file.unlink()
        with pytest.raises(DatabaseUnavailableError, match="the file does not exist"):
            await database.wait_until_connected(0.05)
