"""The PostgreSQL settings in effect in the relay's transactions, whatever the database role's defaults."""

import contextlib
from collections.abc import AsyncIterator

import pytest

from relay.database.connection.errors import UNAVAILABLE_ERRORS
from relay.model.delivery import Job
from tests.support.engine.fixtures import ROLES
from tests.support.engine.jobs import Jobs, claim, done
from tests.support.engine.store import Store
from tests.support.queries import Connection

pytestmark = pytest.mark.parametrize("role", list(ROLES), indirect=True)

# Records the settings of each transaction that updates a job.
NOTE = """
CREATE TABLE public.setting (name text, value text);
CREATE FUNCTION public.note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    INSERT INTO public.setting SELECT s.name, pg_catalog.current_setting(s.name) FROM pg_catalog.pg_settings s;
    RETURN NEW;
END $$;
CREATE TRIGGER note BEFORE UPDATE ON outbox.job FOR EACH ROW EXECUTE FUNCTION public.note();
"""


@pytest.fixture
async def recording_jobs(connection: Connection) -> AsyncIterator[Jobs]:
    """A `Jobs` helper, with a trigger that records the transaction's settings whenever a job is updated."""
    await connection.execute(NOTE.encode())
    yield Jobs(connection)
    await connection.execute("DROP TRIGGER note ON outbox.job")
    await connection.execute("DROP FUNCTION public.note; DROP TABLE public.setting")


async def settings(jobs: Jobs, *names: str) -> list[str | None]:
    """Returns the recorded values of these settings, and clears the record."""
    found = [await jobs.value("SELECT DISTINCT value FROM public.setting WHERE name = %s", name) for name in names]
    await jobs.connection.execute("TRUNCATE public.setting")
    return found


async def test_claim_transaction_is_read_committed_and_read_write(store: Store, recording_jobs: Jobs) -> None:
    await recording_jobs.add()
    await claim(store)
    assert await settings(recording_jobs, "transaction_isolation", "transaction_read_only") == ["read committed", "off"]


async def test_settle_transaction_is_read_committed_and_read_write(store: Store, recording_jobs: Jobs) -> None:
    await recording_jobs.add()
    [job] = await claim(store)
    await settings(recording_jobs)
    await store.settle([done(job)])
    assert await settings(recording_jobs, "transaction_isolation", "transaction_read_only") == ["read committed", "off"]


async def test_claim_has_a_lock_timeout_of_100_ms(store: Store, recording_jobs: Jobs) -> None:
    await recording_jobs.add()
    await claim(store)
    assert await settings(recording_jobs, "lock_timeout") == ["100ms"]


async def test_settle_has_a_lock_timeout_of_500_ms(store: Store, recording_jobs: Jobs) -> None:
    await recording_jobs.add()
    [job] = await claim(store)
    await settings(recording_jobs)
    await store.settle([done(job)])
    assert await settings(recording_jobs, "lock_timeout") == ["500ms"]


async def test_statement_and_idle_in_transaction_timeouts_are_30_s(store: Store, recording_jobs: Jobs) -> None:
    await recording_jobs.add()
    await claim(store)
    names = "statement_timeout", "idle_in_transaction_session_timeout"
    assert await settings(recording_jobs, *names) == ["30s", "30s"]


async def test_transaction_timeout_is_32_s_where_supported(store: Store, recording_jobs: Jobs) -> None:
    await recording_jobs.add()
    await claim(store)
    has_it = recording_jobs.connection.info.server_version >= 170_000
    assert await settings(recording_jobs, "transaction_timeout") == ["32s" if has_it else None]


async def test_jit_is_off(store: Store, recording_jobs: Jobs) -> None:
    await recording_jobs.add()
    await claim(store)
    assert await settings(recording_jobs, "jit") == ["off"]


async def test_seq_scans_and_bitmap_scans_are_disabled(store: Store, recording_jobs: Jobs) -> None:
    await recording_jobs.add()
    await claim(store)
    names = "enable_indexscan", "enable_nestloop", "enable_seqscan", "enable_bitmapscan"
    assert await settings(recording_jobs, *names) == ["on", "on", "off", "off"]


async def test_array_nulls_is_on_and_exit_on_error_is_off_for_every_role(store: Store, recording_jobs: Jobs) -> None:
    await recording_jobs.add()
    await claim(store)
    assert await settings(recording_jobs, "array_nulls", "exit_on_error") == ["on", "off"]


async def test_search_path_is_pg_catalog(store: Store, recording_jobs: Jobs) -> None:
    await recording_jobs.add()
    await claim(store)
    assert await settings(recording_jobs, "search_path") == ["pg_catalog"]


async def test_settings_are_reapplied_after_a_reconnect(store: Store, recording_jobs: Jobs) -> None:
    await recording_jobs.add()
    await recording_jobs.value(
        "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename LIKE 'relay_%'"
    )
    running: list[Job] = []
    while not running:
        with contextlib.suppress(*UNAVAILABLE_ERRORS):
            running = await claim(store)
    assert await settings(recording_jobs, "transaction_isolation", "jit") == ["read committed", "off"]


async def test_synchronous_commit_is_on_for_a_settle_and_initially_off_for_a_claim(
    store: Store, recording_jobs: Jobs
) -> None:
    """A claim switches to a synchronous commit if it starts a job; see test_crash_durability.py."""
    await recording_jobs.add()
    [job] = await claim(store)
    assert await settings(recording_jobs, "synchronous_commit") == ["off"]
    await store.settle([done(job)])
    assert await settings(recording_jobs, "synchronous_commit") == ["on"]
