"""How the pool handles a session that the server terminates for being idle in a transaction."""

import pytest

from relay.database.connection.errors import UNAVAILABLE_ERRORS
from relay.database.connection.pool import Database
from relay.database.statements import SQL
from tests.support.engine.jobs import Jobs
from tests.support.waiting import eventually

ENDED = "SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name = 'silent'"
# The 1 ms timeout applies only to this transaction, so it cannot make other transactions fail.
SHORTEN = b"""
SELECT current_setting('idle_in_transaction_session_timeout'),
       set_config('idle_in_transaction_session_timeout', '1ms', true)
"""


async def stay_silent(database: Database, jobs: Jobs) -> None:
    """Opens a transaction, and continues it after the server has ended the session."""
    async with database.transaction() as transaction:
        [(usual, _)] = await transaction.fetch("shorten", {})
        assert usual == "45s"
        await eventually(lambda: jobs.value(ENDED))
        await transaction.fetch("now", {})


async def test_idle_in_transaction_timeout_raises_an_unavailable_error(database: str, jobs: Jobs, monkeypatch) -> None:
    monkeypatch.setitem(SQL, "shorten", SHORTEN)
    async with Database(database, name="silent", pool_size=1, statement_timeout_s=45) as silent:
        with pytest.raises(UNAVAILABLE_ERRORS):
            await stay_silent(silent, jobs)
        # The pool has replaced the connection.
        async with silent.transaction() as transaction:
            assert await transaction.fetch("now", {})
