"""Timers bypass row-level security on `outbox.job`, so administrators must be able to deny producers access to them."""

import pytest

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.database.schema.upgrade import build_script
from tests.integration.schema.migrating import relay
from tests.support.markdown import snippet
from tests.support.queries import column, one
from tests.support.schema.rows import connected

BEFORE_TIMERS = 56
POLICIES = "ALTER TABLE outbox.job ENABLE ROW LEVEL SECURITY"
MAY_CALL = """
SELECT has_function_privilege('outbox_producer', 'outbox.schedule'::regproc, 'EXECUTE'),
       has_function_privilege('outbox_producer', 'outbox.unschedule'::regproc, 'EXECUTE')
"""
INSERT_AS_OWNER = r"""
SELECT p.oid::regproc::text
  FROM pg_proc p
 WHERE p.prosecdef AND p.prosrc ~ 'INSERT INTO outbox\.(job|timer)\M|outbox\.(write_event|fire_timers)\('
   AND has_function_privilege('outbox_producer', p.oid, 'EXECUTE')
"""


@pytest.mark.parametrize("lost", ["", "REVOKE ALL ON outbox.job FROM outbox_reader"], ids=["alone", "beside a repair"])
async def test_documented_revoke_of_timer_functions_survives_migrate_and_is_not_reported(copy, lost):
    async with connected(copy) as owner:
        await owner.execute(snippet("docs/deploy/database.md", "sql policies") + lost)
        messages = []
        await migrate(copy, report=messages.append)
        assert messages == ["restored the grants of schema outbox" if lost else "nothing to do"]
        assert await one(owner, MAY_CALL) == (False, False)
    assert "schedule" not in relay(copy, "check", "--schema").stdout


async def test_enabling_row_level_security_keeps_timer_grants_and_check_suggests_a_revoke(copy):
    async with connected(copy) as owner:
        await owner.execute(POLICIES)
        await migrate(copy)
        assert await one(owner, MAY_CALL) == (True, True)
        checked = relay(copy, "check")
        [warning] = [line for line in checked.stdout.splitlines() if "REVOKE" in line]
        await owner.execute(warning[warning.index("REVOKE") :])
        assert (checked.returncode, await one(owner, MAY_CALL)) == (0, (False, False))


@pytest.mark.parametrize(
    "way", ["command", pytest.param("script", marks=pytest.mark.long), pytest.param("roles", marks=pytest.mark.long)]
)
async def test_upgrade_does_not_grant_timer_functions_if_row_level_security_is_enabled(new_database, way):
    await migrate(new_database, load_migrations()[:BEFORE_TIMERS], roles=way != "roles")
    async with connected(new_database) as owner:
        await owner.execute(POLICIES)
        if way == "script":
            async with owner.transaction():
                await owner.execute(build_script(BEFORE_TIMERS))
        await migrate(new_database, roles=True)
        assert await one(owner, MAY_CALL) == (False, False)


async def test_only_timer_and_capture_functions_let_a_producer_insert_jobs_as_the_owner(copy):
    async with connected(copy) as owner:
        await owner.execute("SELECT outbox.prepare_capture()")
        found = await column(owner, INSERT_AS_OWNER)
    # outbox.prepare_capture matches only because its body contains the source of outbox_capture.write.
    assert set(found) == {"outbox.schedule", "outbox.prepare_capture", "outbox_capture.write"}
