"""Scenarios for every reason why a job may not be delivered.

Each scenario is an async generator that breaks an installation, receives the resulting finding from its `yield`, and
then applies the finding's remedy.
"""

# ruff: noqa: S608 - the statements are made of constants

import re
from collections.abc import Callable
from typing import NamedTuple

from aiohttp import web

from tests.support.database_list import ControlDatabase
from tests.support.databases import connected, dbname, run
from tests.support.endpoints.installation import KEY, OTHER_KEY, SECTION
from tests.support.engine.fleets import add_mismatched_replicas
from tests.support.heartbeats import keep_replicas_alive
from tests.support.ports import free_port
from tests.support.proxies.connect import ConnectProxy
from tests.support.receiver import Receiver, accept, status
from tests.support.table_bloat import AUTOVACUUM_OFF, DEAD_ROWS, execute
from tests.system.findings.harness import MODES, SLOW_RETRY

AWAKE, SEVERAL = ("single", "several"), ("several", "sleeping")
LONG_AGO = "now() - interval '20 min'"
ALL_DONE = "SELECT bool_and(status IN ('done', 'discarded')) FROM outbox.job"
FAILED = "SELECT count(*) > 0 FROM outbox.attempt"
TABLE = "CREATE TABLE orders (id text PRIMARY KEY, note text); SELECT outbox.capture('orders', topic => 'order')"
REBUILD = "CREATE TABLE fresh (LIKE orders INCLUDING ALL); DROP TABLE orders; ALTER TABLE fresh RENAME TO orders"
TIMER = "SELECT outbox.schedule('order.reminder', 'order-42', now(), '{}')"
NO_REMINDER = "ALTER TABLE outbox.job ADD CONSTRAINT no_reminder CHECK (topic <> 'order.reminder')"


class Scenario(NamedTuple):
    """One cause of undelivered jobs, and the finding codes that it must produce.

    `state` is the status of the affected jobs, or None if there are no such jobs. The scenario applies the remedy of
    the first of `codes`.
    """

    steps: Callable
    state: str | None
    codes: tuple[str, ...]
    modes: tuple[str, ...]
    #: The modes in which the per-database overview page also shows the finding.
    of_one: tuple[str, ...]
    #: The expected exit code of `relay check`.
    checked: int


SCENARIOS: dict[str, Scenario] = {}


def scenario(state, *codes, modes=MODES, of_one=MODES, checked=0):
    def add(steps):
        SCENARIOS[steps.__name__] = Scenario(steps, state, codes, modes, of_one, checked)

    return add


def refusing(key, number):
    """Returns a handler that responds with status `number` to the job with this idempotency key, and otherwise 204."""

    async def respond(arrival):
        return web.Response(
            status=number if arrival.key in {key, f"{key}-{arrival.headers.get('Relay-Database')}"} else 204
        )

    return respond


@scenario("pending", "destination_failing")
async def wrong_secret_and_one_job_whose_retry_is_hours_away(harness):
    harness.receiver.responder = status(401)
    await harness.start()
    await harness.insert()
    finding = yield
    assert (finding["subject"], finding["level"], bool(finding["since"])) == ("shop", "critical", True)
    assert ("401" in finding["cause"], finding["remedy"].index("secret") < 60) == (True, True)
    harness.receiver.responder = accept
    await harness.apply(finding, "ping", "job retry")
    await harness.until(ALL_DONE)


@scenario("pending", "destination_failing")
async def receiver_is_down(harness):
    await harness.start({"url": f"http://127.0.0.1:{free_port()}/"})
    await harness.insert(3)
    finding = yield
    assert "cannot connect" in finding["remedy"]
    harness.configure()
    await harness.replica.event("configuration_read")
    await harness.apply(finding, "ping", "job retry")
    await harness.until(ALL_DONE)


@scenario("blocked", "jobs_failing")
async def one_job_fails_among_deliveries_and_holds_up_its_entity(harness):
    harness.receiver.responder = refusing("poison", 422)
    await harness.start()
    await harness.insert(entity_key="'a'", idempotency_key="'poison'")
    await harness.insert(2, entity_key="'a'")
    await harness.until(FAILED)
    await harness.sql(f"UPDATE outbox.attempt SET failed_at = {LONG_AGO}")
    await harness.insert()
    finding = yield
    assert finding["cause"].startswith("job 1 has failed 1 attempt (422 ")
    assert finding["cause"].endswith("with 2 jobs behind it")
    harness.receiver.responder = accept
    await harness.apply(finding, "job show", "job retry")
    await harness.until(ALL_DONE)


@scenario("pending", "jobs_failing")
async def two_bad_jobs_fail_again_at_a_quiet_destination(harness):
    harness.receiver.responder = status(422)
    await harness.start({"failing_after_s": 0.1})
    await harness.insert(2)
    await harness.until("SELECT count(*) = 2 FROM outbox.attempt")
    harness.receiver.responder = accept
    await harness.insert()
    await harness.until("SELECT count(*) = 1 FROM outbox.last_delivery WHERE destination = 'shop'")
    await harness.sql(f"UPDATE outbox.attempt SET failed_at = {LONG_AGO}")
    harness.receiver.responder = status(422)
    # Restart after each round. A stopping replica reports its attempts, and the new replica can learn about the earlier
    # successful delivery only from the database.
    for attempts in (4, 6):
        await harness.sql("UPDATE outbox.job SET run_at = now() WHERE status = 'pending'")
        await harness.until(f"SELECT count(*) = {attempts} FROM outbox.attempt")
        await harness.restart()
    finding = yield
    assert await harness.sql("SELECT failing_since FROM outbox.destination") == [(None,)]
    harness.receiver.responder = accept
    await harness.apply(finding, "job show", "job retry")
    await harness.until(ALL_DONE)


@scenario("pending", "jobs_failing")
async def one_topic_fails_while_others_arrive(harness):
    async def respond(arrival):
        return web.Response(status=500 if arrival.headers["Relay-Topic"] == "order.broken" else 204)

    harness.receiver.responder = respond
    await harness.start()
    await harness.insert(12, topic="'order.broken'")
    await harness.until("SELECT count(*) >= 12 FROM outbox.attempt")
    await harness.sql("UPDATE outbox.job SET run_at = now() WHERE id <= 10")
    await harness.insert()
    finding = yield
    assert finding["cause"].startswith("jobs with the topic order.broken are failing")
    harness.receiver.responder = accept
    await harness.apply(finding, "job show", "job retry")
    await harness.until(ALL_DONE)


@scenario("dead", "dead_letters")
async def dead_letter_blocks_its_entity(harness):
    harness.receiver.responder = refusing("poison", 422)
    await harness.start({"permanent_statuses": [422]})
    await harness.insert(entity_key="'a'", idempotency_key="'poison'")
    await harness.insert(entity_key="'a'")
    await harness.until(FAILED)
    await harness.insert()
    finding = yield
    assert finding["cause"].startswith("1 dead letter, blocking 1 entity (job 1: 422 ")
    harness.receiver.responder = accept
    await harness.apply(finding, "dead redrive")
    await harness.until(ALL_DONE)


@scenario("dead", "dead_letters", "destination_failing")
async def only_job_is_dead_and_is_given_up(harness):
    harness.receiver.responder = status(500)
    await harness.start({"retry": {"max_attempts": 1}})
    await harness.insert()
    await harness.apply((yield), "dead discard")


@scenario(None, "answers_are_web_pages")
async def a_start_page_takes_the_place_of_the_receiver(harness):
    async def page(_arrival):
        return web.Response(text="<!doctype html>")

    await harness.start()
    await harness.insert()
    await harness.until(ALL_DONE)
    harness.receiver.responder = page
    await harness.insert(3)
    finding = yield
    harness.receiver.responder = accept
    await harness.apply(finding, "ping", "replay")
    await harness.receiver.wait_until(
        lambda arrivals: {each.sequence for each in arrivals if each.status == 204} >= {2, 3, 4}
    )


@scenario("discarded", "jobs_expired")
async def jobs_expire_behind_a_rate_limit(harness):
    await harness.start({"max_age_s": 1, "rate_per_s": 0.001})
    await harness.insert(5)
    await harness.until(ALL_DONE)
    assert "`max_age_s`" in (yield)["remedy"]
    await harness.sql("UPDATE outbox.traffic SET at = at - interval '1 h' WHERE step = 'minute'")


@scenario("pending", "destination_failing", modes=("several",))
async def another_database_has_got_a_long_retry_after(harness):
    harness.receiver.responder = status(429, **{"Retry-After": "3000"})
    await harness.start()
    await run(harness.dsns["south"], "INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}')")
    await harness.receiver.wait_for(1)
    await harness.shows("destination_failing", of_one=False)
    await harness.succeeds("job", "cancel", "1", "--database", "south")
    await harness.insert()
    finding = yield
    assert "Retry-After" in finding["cause"]
    harness.receiver.responder = accept
    await harness.apply(finding, "resume")
    await harness.until(ALL_DONE)


@scenario("running", "replica_failing", modes=AWAKE)
async def outcomes_cannot_be_written(harness):
    await harness.start()
    await harness.sql(
        "CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE insufficient_privilege; END';"
        "CREATE TRIGGER audit AFTER UPDATE ON outbox.job FOR EACH ROW WHEN (NEW.status = 'done')"
        " EXECUTE FUNCTION audit()"
    )
    await harness.insert()
    assert "the settle loop keeps failing (insufficient_privilege)" in (yield)["cause"]
    await harness.sql("DROP TRIGGER audit ON outbox.job")
    await harness.until(ALL_DONE)


@scenario("pending", "destination_paused")
async def receiver_returns_410(harness):
    harness.receiver.responder = status(410)
    await harness.start({"retry": {"base_s": 0.05}})
    await harness.insert()
    finding = yield
    harness.receiver.responder = accept
    await harness.apply(finding, "resume")
    await harness.until(ALL_DONE)


@scenario("pending", "jobs_overdue")
async def rate_limit_is_too_low(harness):
    harness.installation.heartbeat_s = 0.5
    await harness.start({"rate_per_s": 0.001})
    await harness.insert(5, created_at=LONG_AGO)
    # The jobs are overdue immediately. However, the remedy mentions the rate limit only after the first job has used
    # the only token, and either a heartbeat has reported that or the database has gone back to sleep.
    await harness.until("SELECT bool_or(status = 'done') FROM outbox.job")
    if harness.mode != "sleeping":
        await harness.until("""SELECT bool_or(state @? '$.*.limit') FROM outbox.replica""")
    finding = yield
    assert "limit" in finding["remedy"]
    harness.configure()
    await harness.until(ALL_DONE)


@scenario("running", "jobs_overdue", modes=AWAKE)
async def lease_has_expired_and_its_row_is_locked(harness):
    await harness.prepare()
    await harness.insert()
    await harness.sql(
        f"UPDATE outbox.job SET status = 'running', claims = 1, locked_by = 'gone', locked_until = {LONG_AGO}"
    )
    other = await harness.stack.enter_async_context(connected(harness.dsn))
    await other.execute("BEGIN; SELECT FROM outbox.job FOR UPDATE")
    await harness.restart()
    assert "end the transaction" in (yield)["remedy"]
    await other.execute("ROLLBACK")
    await harness.until(ALL_DONE)


@scenario("pending", "topic_unlisted")
async def topic_is_registered_but_no_replica_lists_it(harness):
    await harness.start()
    await harness.sql("UPDATE outbox.destination SET topics = topics || '{invoice.sent}'")
    await harness.insert(topic="'invoice.sent'")
    await harness.until("SELECT EXISTS (SELECT FROM outbox.parked_job)")
    await harness.sql(f"UPDATE outbox.unlisted_topic SET since = {LONG_AGO}")
    finding = yield
    assert (finding["subject"], finding["topics"]) == ("shop", ["invoice.sent"])
    harness.configure({"topics": ["order.*", "invoice.sent"]})
    await harness.apply(finding, "sync")
    await harness.until(ALL_DONE)


@scenario("unrouted", "jobs_unrouted")
async def nobody_subscribes(harness):
    await harness.start()
    await harness.insert(topic="'invoice.sent'")
    finding = yield
    assert finding["cause"] == "1 unrouted job, the first with the topic invoice.sent"
    harness.configure({"topics": ["order.*", "invoice.sent"]})
    await harness.apply(finding, "sync", "route")
    await harness.until(ALL_DONE)


@scenario(None, "timers_overdue", modes=AWAKE)
async def open_transaction_locks_a_due_timer(harness):
    await harness.prepare()
    await harness.sql(f"{TIMER}; UPDATE outbox.timer SET run_at = {LONG_AGO}")
    other = await harness.stack.enter_async_context(connected(harness.dsn))
    await other.execute("BEGIN; SELECT outbox.unschedule('order.reminder', 'order-42')")
    await harness.restart()
    finding = yield
    assert "end the transaction" in finding["remedy"]
    await harness.apply(finding, "timer list")
    await other.execute("ROLLBACK")
    await harness.receiver.wait_for(1)


@scenario(None, "timers_set_aside")
async def constraint_refuses_the_job_of_a_timer_and_is_dropped(harness):
    await harness.start()
    await harness.sql(f"{NO_REMINDER}; {TIMER}")
    finding = yield
    assert ("order.reminder" in finding["cause"], "no_reminder" in finding["cause"]) == (True, True)
    await harness.sql("ALTER TABLE outbox.job DROP CONSTRAINT no_reminder")
    await harness.sql(*re.findall(r"`(UPDATE [^`]+)`", finding["remedy"]))
    await harness.receiver.wait_for(1)


@scenario(None, "timers_set_aside", modes=("several",))
async def timer_that_was_set_aside_is_given_up(harness):
    await harness.start()
    await harness.sql(f"{NO_REMINDER}; {TIMER}")
    await harness.apply((yield), "timer list", "timer cancel")


@scenario("pending", "jobs_orphaned")
async def producer_misspells_the_destination(harness):
    await harness.start()
    await harness.insert(destination="'shpo'")
    await harness.apply((yield), "job cancel")


@scenario(None, "destination_unregistered")
async def destination_is_added_without_a_sync(harness):
    await harness.start()
    harness.configure(others={"audit": {"url": harness.receiver.url(), "topics": ["*"]}})
    finding = yield
    assert finding["subject"] == "audit"
    await harness.apply(finding, "sync")
    await harness.succeeds("sync")  # for the second database


@scenario(None, "destination_unregistered")
async def removed_topic_is_listed_again_without_a_sync(harness):
    await harness.start()
    await harness.sql("UPDATE outbox.sync_state SET removed_topics = '{invoice.sent}'")
    await harness.sql(f"UPDATE outbox.destination SET registered_at = {LONG_AGO}")
    harness.configure({"topics": ["order.*", "invoice.sent"]})
    finding = yield
    assert "invoice.sent" in finding["cause"]
    await harness.apply(finding, "sync")


@scenario(None, "destination_unregistered", modes=AWAKE)
async def another_service_syncs_a_destination_of_the_same_name(harness):
    await harness.start()
    await harness.sql(
        f"UPDATE outbox.destination SET topics = '{{invoice.*}}', generation = 7, registered_at = {LONG_AGO}"
    )
    harness.configure({"deadline_s": 9})  # a reload checks the registry immediately, instead of within a minute
    finding = yield
    assert ("order.*" in finding["cause"], "at least 7" in finding["remedy"]) == (True, True)
    harness.configure(registry={"generation": 7})
    await harness.apply(finding, "sync")


@scenario("pending", "destination_unserved", checked=1)
async def destination_is_removed_without_being_retired(harness):
    await harness.prepare(others={"audit": {"url": harness.receiver.url(), "topics": ["audit.*"]}})
    await harness.sql(f"UPDATE outbox.destination SET registered_at = {LONG_AGO}")
    harness.configure()
    await harness.restart()
    await harness.apply((yield), "sync --retire")
    await harness.succeeds("sync", "--retire", "audit")  # for the second database


@scenario("pending", "no_replica")
async def no_replica_runs(harness):
    await harness.prepare()
    await harness.insert()
    assert "`relay run`" in (yield)["remedy"]
    await harness.restart()
    await harness.until(ALL_DONE)


@scenario(None, "capture_broken", checked=1)
async def captured_table_is_rebuilt(harness):
    await harness.start()
    await harness.sql(TABLE)
    await harness.sql(REBUILD)
    finding = yield
    assert finding["subject"] == "public.orders"
    await harness.apply(finding, "capture add")
    await harness.sql("INSERT INTO orders VALUES ('sent'); SELECT outbox.capture_dismiss('orders')")
    await harness.receiver.wait_for(1)


@scenario(None, "capture_missed_changes")
async def lost_capture_is_restored(harness):
    await harness.start()
    await harness.sql(TABLE)
    await harness.sql(f"{REBUILD}; INSERT INTO orders VALUES ('missed')")
    await harness.sql("SELECT outbox.capture('orders', topic => 'order')")
    await harness.apply((yield), "capture snapshot", "capture dismiss")
    await harness.receiver.wait_for(1)


@scenario(None, "capture_broken", checked=1)
async def trigger_of_a_capture_is_disabled(harness):
    await harness.start()
    await harness.sql(f"{TABLE}; ALTER TABLE orders DISABLE TRIGGER USER; INSERT INTO orders VALUES ('missed')")
    finding = yield
    assert finding["subject"] == "public.orders"
    await harness.sql("SELECT outbox.capture('orders', topic => 'order')")
    await harness.apply(finding, "capture snapshot")
    await harness.sql("SELECT outbox.capture_dismiss('orders')")
    await harness.receiver.wait_for(1)


@scenario(None, "capture_broken", checked=1)
async def captured_table_is_swapped_for_another(harness):
    await harness.start()
    await harness.sql(f"""{TABLE}; CREATE TABLE fresh (LIKE orders INCLUDING ALL); ALTER TABLE orders RENAME TO retired;
                     ALTER TABLE fresh RENAME TO orders; INSERT INTO orders VALUES ('missed')""")
    finding = yield
    await harness.apply(finding, "capture remove")
    await harness.sql("SELECT outbox.capture('orders', topic => 'order')")
    await harness.apply(finding, "capture snapshot")
    await harness.sql("SELECT outbox.capture_dismiss('orders')")
    await harness.receiver.wait_for(1)


async def capture_query(harness, columns, **options):
    """Declares and applies a capture of `SELECT id, columns FROM orders`, whose events `shop` receives."""
    for dsn in harness.dsns.values():
        await run(dsn, "CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY, note text)")
    query = {"query": f"SELECT id, {columns} FROM orders", "key": "id", "sources": {"orders": "id"}, **options}
    await harness.prepare(captures={"order": query})


@scenario(None, "capture_stuck", checked=1)
async def column_of_a_captured_query_is_renamed(harness):
    await capture_query(harness, "note")
    await harness.restart()
    await harness.sql("ALTER TABLE orders RENAME note TO remark; INSERT INTO orders VALUES (1, 'kept')")
    assert "note" in (yield)["cause"]
    await harness.sql("ALTER TABLE orders RENAME remark TO note")
    await harness.receiver.wait_for(1)


@scenario(None, "capture_held")
async def captured_query_with_a_tenant_changes(harness):
    await capture_query(harness, "note", tenant="note")
    await harness.restart()
    await harness.sql("INSERT INTO orders VALUES (1, 'acme')")
    await harness.receiver.wait_for(1)
    await capture_query(harness, "note, 1 AS version", tenant="note")
    await harness.apply((yield), "capture compare")
    await harness.succeeds("capture", "compare", "order", "--all")  # the other database is held too
    await harness.receiver.wait_for(2)


@scenario(None, "capture_documents_unusable")
async def row_makes_a_captured_query_fail(harness):
    await capture_query(harness, "note::int AS amount")
    await harness.restart()
    await harness.sql("INSERT INTO orders VALUES (1, 'no number')")
    finding = yield
    await harness.sql("UPDATE orders SET note = '1'")
    await harness.apply(finding, "capture compare")
    await harness.receiver.wait_for(1)


@scenario("pending", "capture_rows_unusable")
async def tenant_of_a_captured_row_is_empty(harness):
    await harness.start()
    await harness.sql(TABLE.replace("'order'", "'order', columns => '{id}', tenant => 'note'"))
    await harness.sql("INSERT INTO orders VALUES ('nobody', '')")
    await harness.apply((yield), "job list", "job cancel")


@scenario(None, "capture_truncated")
async def synced_table_is_truncated(harness):
    index = set()

    async def store(arrival):
        index.add(arrival.path.rpartition("/")[2])
        return web.Response(status=204)

    harness.receiver.responder = store
    methods = {"order.*": "PUT", "order.deleted": "DELETE"}
    await harness.start(
        {"requests": {topic: {"method": each, "path": "/{entity_id}"} for topic, each in methods.items()}}
    )
    await harness.sql(
        f"{TABLE}; INSERT INTO orders VALUES ('stale'); TRUNCATE orders; INSERT INTO orders VALUES ('live')"
    )
    finding = yield
    await harness.until(ALL_DONE)
    assert (finding["subject"], index) == ("public.orders", {"stale", "live"})
    index.clear()
    await harness.apply(finding, "capture snapshot", "capture dismiss")
    await harness.until(ALL_DONE)
    assert index == {"live"}


@scenario(None, "configuration_refused")
async def changed_configuration_is_invalid(harness):
    await harness.start()
    harness.file.write_text(harness.file.read_text().replace('"topics"', '"topic"'))
    await harness.replica.event("configuration_refused")
    assert "on one-" in (yield)["cause"]
    harness.configure()


@scenario("pending", "tables_unusable", modes=AWAKE, checked=1)
async def rule_rewrites_the_statements_of_the_relay(harness):
    await harness.start()
    # Wait until the database is served. A replica would not start serving it once the rule exists.
    await harness.shows()
    await harness.sql("CREATE RULE keep AS ON DELETE TO outbox.attempt DO INSTEAD NOTHING")
    await harness.sql((yield)["remedy"])


@scenario("pending", "replicas_disagree", modes=AWAKE)
async def second_fleet_has_another_url(harness):
    await harness.start()
    async with connected(harness.dsn) as connection:
        await add_mismatched_replicas(connection, "shop")
    await harness.stack.enter_async_context(keep_replicas_alive(harness.dsn))
    assert "stop any stray replicas" in (yield)["remedy"]
    await harness.sql("DELETE FROM outbox.replica WHERE name IN ('here', 'there')")


@scenario("pending", "vacuum_held_back", modes=("single",))
async def transaction_is_forgotten(harness):
    await harness.start()
    other = await harness.stack.enter_async_context(connected(harness.dsn))
    await other.execute("BEGIN; SELECT pg_current_xact_id()")
    # Disable autovacuum, because an open transaction does not stop it from removing rolled-back rows.
    await execute(harness.dsn, AUTOVACUUM_OFF, *DEAD_ROWS)
    await harness.sql("DO $$ BEGIN FOR n IN 0..100000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$")
    await harness.sql((yield)["remedy"].partition("run ")[2])
    await other.close()
    await execute(harness.dsn, "ALTER TABLE outbox.job RESET (autovacuum_enabled)", "VACUUM outbox.job")


@scenario(None, "database_read_only")
async def database_is_read_only_by_default(harness):
    await harness.start()
    await harness.sql(f"ALTER DATABASE {dbname(harness.dsn)} SET default_transaction_read_only = on")
    yield
    [statement] = re.findall(r"run (ALTER DATABASE [^(]+)", (await harness.command("check")).output)
    await execute(harness.dsn, "SET default_transaction_read_only = off", statement)


@scenario("pending", "table_aged")
async def autovacuum_is_off(harness):
    await execute(harness.dsn, AUTOVACUUM_OFF, *DEAD_ROWS)
    await harness.start()
    await execute(harness.dsn, *re.findall(r"run `([^`]+)`", (yield)["remedy"]))


# Endpoints


async def with_endpoints(harness, tenants, url, **section):
    harness.installation.environment |= {"ENDPOINT_KEY": KEY, "OTHER_KEY": OTHER_KEY}
    await harness.start(endpoints=SECTION | section)
    await harness.sql("SELECT outbox.add_endpoint('t' || n, %s) FROM generate_series(1, %s) n", url, tenants)


async def insert_for_tenants(harness, **columns):
    for (tenant,) in await harness.sql("SELECT tenant FROM outbox.endpoint"):
        await harness.insert(topic="'invoice.sent'", tenant=f"'{tenant}'", **columns)


@scenario("pending", "endpoints_failing")
async def endpoints_of_many_tenants_fail(harness):
    harness.receiver.responder = status(503)
    await with_endpoints(harness, 5, harness.receiver.url(), retry={**SECTION["retry"], "base_s": 2, "cap_s": 2})
    await insert_for_tenants(harness)
    yield
    harness.receiver.responder = accept
    await harness.until(ALL_DONE)


@scenario(None, "endpoint_topics_missing")
async def another_service_replaces_the_topic_catalog(harness):
    await with_endpoints(harness, 1, harness.receiver.url())
    other = harness.file.with_name("other.yaml")
    other.write_text(harness.file.read_text().replace("invoice.sent", "parcel.sent"))
    await harness.succeeds("--config", str(other), "sync", "--drop-topic", "invoice.sent")
    harness.configure({"deadline_s": 9}, endpoints=SECTION)  # a reload checks the topic catalog immediately
    await harness.shows()
    removed_at = f"jsonb_build_object('invoice.sent', {LONG_AGO})"
    await harness.sql(f"UPDATE outbox.endpoint_setting SET topics_removed_at = {removed_at}")
    finding = yield
    assert "(invoice.sent)" in finding["cause"]
    await harness.apply(finding, "sync")


@scenario("pending", "endpoint_topic_unlisted")
async def endpoint_topic_is_removed_from_the_replicas_only(harness):
    await with_endpoints(harness, 1, harness.receiver.url())
    await harness.sql("INSERT INTO outbox.topic VALUES ('old', '', NULL, '{old,*}', true)")
    [(tenant,)] = await harness.sql("SELECT tenant FROM outbox.endpoint")
    await harness.insert(topic="'old'", tenant=f"'{tenant}'")
    await harness.until("SELECT EXISTS (SELECT FROM outbox.parked_job)")
    await harness.sql(f"UPDATE outbox.unlisted_topic SET since = {LONG_AGO}")
    finding = yield
    await harness.apply(finding, "sync")
    await harness.until("SELECT bool_and(status = 'dead') FROM outbox.job")
    await harness.sql("DELETE FROM outbox.job")


@scenario("pending", "endpoints_unusable", modes=("single",), checked=1)
async def key_of_the_endpoints_is_missing(harness):
    await with_endpoints(harness, 1, harness.receiver.url())
    await harness.until("SELECT bool_and(key_id IS NOT NULL) FROM outbox.endpoint")
    harness.configure(endpoints=SECTION | {"keys": [{"env": "OTHER_KEY"}]})
    await harness.restart()
    await insert_for_tenants(harness)
    assert "endpoints.keys" in (yield)["remedy"]
    harness.configure(endpoints=SECTION)
    await harness.restart()
    await harness.until(ALL_DONE)


@scenario("pending", "endpoints_overdue", modes=("single",), checked=1)
async def replicas_lack_the_section_endpoints(harness):
    await with_endpoints(harness, 1, harness.receiver.url())
    harness.configure()
    await harness.restart()
    await insert_for_tenants(harness, created_at=LONG_AGO)
    await harness.sql(f"UPDATE outbox.job SET run_at = {LONG_AGO}")
    yield
    harness.configure(endpoints=SECTION)
    await harness.restart()
    await harness.until(ALL_DONE)


@scenario("pending", "proxy_down", modes=("single",))
async def proxy_of_the_endpoints_is_down(harness):
    proxy, site = (
        await harness.stack.enter_async_context(ConnectProxy()),
        await harness.stack.enter_async_context(Receiver()),
    )
    harness.installation.environment["PROXY"] = proxy.url
    await with_endpoints(harness, 1, harness.receiver.url(), proxy={"env": "PROXY"}, proxy_test_url=site.url("/test"))
    await proxy.fail("refused")
    await insert_for_tenants(harness)
    yield
    await proxy.work()
    await harness.until(ALL_DONE)


# Several databases


async def with_list(harness):
    control = ControlDatabase(harness.several("control")["control"])
    await control.create()
    await control.add("west", harness.several("west")["west"])
    harness.listed = control.section["listed"]
    await harness.start()
    return control


# A sleeping database records an error in the database list only after 5 minutes.
@scenario(None, "database_list_faulty", modes=SEVERAL, of_one=AWAKE, checked=7)
async def list_cannot_be_read(harness):
    control = await with_list(harness)
    await harness.shows()
    await run(control.dsn, "ALTER TABLE tenants RENAME TO customers")
    assert "cannot be read" in (yield)["cause"]
    await run(control.dsn, "ALTER TABLE customers RENAME TO tenants")


@scenario(None, "database_list_faulty", modes=SEVERAL, of_one=AWAKE)
async def list_is_empty(harness):
    control = await with_list(harness)
    await harness.shows()
    [row] = await run(control.dsn, "DELETE FROM tenants RETURNING name, dbname")
    assert "returns no database" in (yield)["cause"]
    await run(control.dsn, "INSERT INTO tenants (name, dbname) VALUES (%s, %s)", *row)


@scenario("pending", "database_unavailable", modes=SEVERAL, of_one=(), checked=7)
async def listed_database_does_not_exist(harness):
    control = await with_list(harness)
    await control.add("east", "dbname=gone")
    assert (yield)["subject"] == "east"
    await control.remove("east")


@scenario("pending", "database_duplicate", modes=SEVERAL, of_one=())
async def database_is_listed_twice(harness):
    control = await with_list(harness)
    await harness.insert()
    await harness.shows()
    await control.add("again", harness.dsn)
    assert (yield)["subject"] == "again"
    await control.remove("again")


@scenario("pending", "database_copy", modes=SEVERAL, of_one=())
async def copy_is_listed_whose_jobs_have_random_keys(harness):
    await harness.prepare({"retry": SLOW_RETRY})
    await harness.insert(100)
    copy, server = f"{dbname(harness.dsn)}_copy", harness.dsns["south"]
    await run(server, f'CREATE DATABASE "{copy}" TEMPLATE "{dbname(harness.dsn)}"')
    harness.stack.push_async_callback(run, server, f'DROP DATABASE "{copy}" WITH (FORCE)')
    # Make both the newest and the oldest jobs differ between the original and the copy.
    await harness.insert(50)
    await harness.sql("DELETE FROM outbox.job WHERE id <= 20")
    control = await with_list(harness)
    await control.add("staging", f"dbname={copy}")
    assert (yield)["cause"].startswith("north, staging have the same jobs")
    await control.remove("staging")
