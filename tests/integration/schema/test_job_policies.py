"""Row-level security on `outbox.job` also restricts timers and captures, although the owner inserts their jobs."""

import pytest
from psycopg import errors

from relay.database.schema.migrate import migrate
from tests.integration.schema.migrating import relay
from tests.support.markdown import snippet
from tests.support.queries import column, one
from tests.support.schema.captured import Shop, fetch_value
from tests.support.schema.rows import connected

POLICIES = snippet("docs/reference/database.md", "sql policies")
SCHEDULE = "SELECT outbox.schedule(%s, 'a', now(), '{}', tenant => %s)"
STORE = """
SELECT outbox.store_timer(json_populate_record(NULL::outbox.timer, json_build_object(
    'topic', %s::text, 'name', 'a', 'priority', 1, 'idempotency_key', 'k', 'payload', 1)), false)
"""
REVOKE = "REVOKE EXECUTE ON FUNCTION outbox.schedule, outbox.unschedule FROM outbox_producer;"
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


@pytest.fixture
async def restricted(connection):
    """A superuser's transaction in which producers may insert only `order.*` jobs."""
    async with connection.transaction(force_rollback=True):
        await connection.execute(POLICIES)
        yield connection


@pytest.fixture
def restricted_shop(shop: Shop):
    shop.admin.execute(POLICIES)
    yield shop
    shop.admin.execute("""
        ALTER TABLE outbox.job DISABLE ROW LEVEL SECURITY;
        DROP POLICY relay ON outbox.job; DROP POLICY shop ON outbox.job; DROP POLICY IF EXISTS more ON outbox.job""")


async def test_allowed_timer_creates_no_job_until_it_fires(restricted):
    await restricted.execute("SET LOCAL ROLE outbox_producer")
    await restricted.execute(SCHEDULE, ["order.due", None])
    await restricted.execute("RESET ROLE")
    assert await column(restricted, "SELECT topic FROM outbox.job") == []
    await restricted.execute("SELECT outbox.fire_due_timers()")
    assert await column(restricted, "SELECT topic FROM outbox.job") == ["order.due"]


@pytest.mark.parametrize("call", [(SCHEDULE, ["payout.due", None]), (STORE, ["payout.due"])], ids=["schedule", "store"])
async def test_forbidden_timer_is_rejected_like_the_insert(restricted, call):
    await restricted.execute("SET LOCAL ROLE outbox_producer")
    with pytest.raises(errors.InsufficientPrivilege, match="violates row-level security policy"):
        await restricted.execute(*call)


async def test_timer_policy_is_evaluated_as_the_caller(restricted):
    await restricted.execute("ALTER POLICY shop ON outbox.job WITH CHECK (tenant = current_user)")
    await restricted.execute("SET LOCAL ROLE outbox_producer")
    await restricted.execute(SCHEDULE, ["order.due", "outbox_producer"])
    with pytest.raises(errors.InsufficientPrivilege, match="row-level security"):
        await restricted.execute(SCHEDULE, ["order.due", "other"])


async def test_revoking_schedule_also_denies_store_timer(restricted):
    await restricted.execute(f"{REVOKE} SET LOCAL ROLE outbox_producer")
    with pytest.raises(errors.CheckViolation, match="caller_may_schedule"):
        await restricted.execute(STORE, ["order.due"])


def test_allowed_capture_sends_only_its_row_changes(restricted_shop: Shop) -> None:
    restricted_shop.owner.execute("SELECT outbox.capture('orders', 'order')")
    restricted_shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert restricted_shop.lanes() == [("order.created", "order:1")]


@pytest.mark.parametrize(
    ("check", "options", "message"),
    [
        ("topic <> 'order.deleted'", "", 'would send the topic "order.deleted"'),
        ("payload ->> 'row' IS NULL", "", "policy more on outbox.job depends on values"),
        ("tenant <> 'bank'", ", columns => '{id}', tenant => 'total'", "policy more on outbox.job depends on values"),
    ],
)
def test_capture_is_rejected_unless_policies_allow_all_its_jobs(restricted_shop: Shop, check, options, message) -> None:
    restricted_shop.admin.execute(f"CREATE POLICY more ON outbox.job AS RESTRICTIVE WITH CHECK ({check})")
    with pytest.raises(errors.InsufficientPrivilege, match=message):
        restricted_shop.owner.execute(f"SELECT outbox.capture('orders', 'order'{options})")


def test_user_that_may_insert_any_job_may_define_any_capture(restricted_shop: Shop) -> None:
    restricted_shop.admin.execute("""
        ALTER POLICY shop ON outbox.job WITH CHECK (entity_key = 'one');
        CREATE POLICY more ON outbox.job WITH CHECK (true)""")
    restricted_shop.owner.execute("SELECT outbox.capture('orders', 'payout')")
    assert fetch_value(restricted_shop.owner, "SELECT topic FROM outbox.captures()") == "payout"


def test_stricter_policy_never_fails_a_write_to_a_captured_table(restricted_shop: Shop) -> None:
    restricted_shop.owner.execute("SELECT outbox.capture('orders', 'order')")
    restricted_shop.admin.execute("ALTER POLICY shop ON outbox.job WITH CHECK (false)")
    restricted_shop.owner.execute("INSERT INTO orders VALUES (1)")
    assert restricted_shop.lanes() == [("order.created", "order:1")]


@pytest.mark.parametrize("lost", ["", "REVOKE ALL ON outbox.job FROM outbox_reader"], ids=["alone", "beside a repair"])
async def test_revoke_of_timer_functions_survives_migrate_and_is_not_reported(copy, lost):
    async with connected(copy) as owner:
        await owner.execute(REVOKE + lost)
        messages = []
        await migrate(copy, report=messages.append)
        assert messages == ["restored the grants of schema outbox" if lost else "nothing to do"]
        assert await one(owner, MAY_CALL) == (False, False)
    assert "schedule" not in relay(copy, "check", "--schema").stdout


async def test_only_timer_and_capture_functions_let_a_producer_insert_jobs_as_the_owner(copy):
    async with connected(copy) as owner:
        await owner.execute("SELECT outbox.prepare_capture()")
        found = await column(owner, INSERT_AS_OWNER)
    # outbox.prepare_capture matches only because its body contains the source of outbox_capture.write.
    assert set(found) == {"outbox.store_timer", "outbox.prepare_capture", "outbox_capture.write"}
