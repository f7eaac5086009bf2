"""The relay's statements work behind poolers that manage prepared statements themselves."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import urlencode

import psycopg
import pytest
from psycopg import errors
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.config.sections import DatabaseSection
from relay.database.connection.pipeline import PipelineExecutor
from relay.database.connection.pool import Database
from relay.runtime.startup import create_pool
from tests.support.statement_cache import Pooler, StatementCache

PREPARED = b"SELECT count(*) FROM pg_prepared_statements"


@asynccontextmanager
async def behind(pooler: Pooler, dsn: str) -> AsyncIterator[str]:
    async with StatementCache(int(str(conninfo_to_dict(dsn)["port"])), pooler) as cache:
        yield make_conninfo(dsn, host="127.0.0.1", port=cache.port, sslmode="disable", gssencmode="disable")


@pytest.mark.parametrize(("pooler", "prepares"), [("pgbouncer", True), ("pgcat", False), ("supavisor", False)])
async def test_statements_are_prepared_only_if_the_pooler_responds_in_request_order(
    migrated: str, pooler: Pooler, *, prepares: bool
) -> None:
    async with behind(pooler, migrated) as dsn, Database(dsn, name="relay pooled", pool_size=1) as database:
        [[_], [_]] = await database.transact(("now", {}), ("session", {}))
        async with database._connection() as connection:
            [(count,)] = await (await connection.execute(PREPARED)).fetchall()
    # One prepared statement always remains: the statement that the relay used to identify the pooler's behavior.
    assert (count > 1) is prepares


async def test_unknown_pooler_that_reorders_responses_works_with_the_suggested_setting(migrated: str) -> None:
    async with behind("unknown", migrated) as dsn:
        async with Database(dsn, name="relay pooled", pool_size=1) as database:
            with pytest.raises(psycopg.OperationalError, match=r"set database\.prepared_statements to false"):
                await database.fetch("now", {})
        async with Database(dsn, name="relay pooled", pool_size=1, prepared_statements=False) as database:
            assert len(await database.fetch("now", {})) == 1


async def test_unknown_pooler_that_reorders_responses_works_if_the_url_indicates_a_pooler(migrated: str) -> None:
    async with behind("unknown", migrated) as dsn:
        url = f"postgresql://?{urlencode(conninfo_to_dict(dsn))}&pgbouncer=true"
        section = DatabaseSection.model_validate({"dsn": url})
        async with create_pool(section, "relay pooled", on_warning=print) as database:
            assert len(await database.fetch("now", {})) == 1


async def test_statement_skipped_after_an_error_can_be_run_later_behind_pgbouncer(migrated: str) -> None:
    async with (
        behind("pgbouncer", migrated) as dsn,
        await psycopg.AsyncConnection.connect(dsn, autocommit=True, prepare_threshold=None) as connection,
    ):
        exchange = PipelineExecutor(connection, prepare=True)
        for _ in range(2):
            with pytest.raises(errors.DivisionByZero):
                await exchange.run([(b"SELECT 1 / %(by)s", {"by": 0}), (b"SELECT 2", {})])
        assert await exchange.run([(b"SELECT 2", {})]) == [[(2,)]]
