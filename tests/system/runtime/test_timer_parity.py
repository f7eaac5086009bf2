"""Schedules the same event as a job with `run_at` and as a timer. The results may differ only as documented.

tests/integration/schema/test_timer_rules.py compares the columns, their defaults and their errors.
"""

import json
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest
from psycopg import errors, sql

from tests.support.endpoints.installation import enable
from tests.support.installation import Installation
from tests.support.markdown import snippet, table
from tests.support.queries import Connection, column, rows, until, value
from tests.support.receiver import Receiver, status
from tests.support.schema.rows import insert, subscribe

PASS_TIME = """
UPDATE outbox.job SET run_at = run_at - {0}, scheduled_at = scheduled_at - {0}, created_at = created_at - {0};
UPDATE outbox.timer SET run_at = run_at - {0}, created_at = created_at - {0}
"""
ENDS = "SELECT coalesce(discard_reason, status) FROM outbox.job ORDER BY destination, id"
WAITING = "SELECT count(*) FROM outbox.job WHERE status = 'pending'"
HOUR = timedelta(hours=1)
CASES = []
INTENDED = set()


@dataclass
class Way:
    """Schedules events for the destination `shop`, either as timers or as jobs with `run_at`."""

    is_timer: bool
    installation: Installation
    connection: Connection
    receiver: Receiver
    sent: int = 0

    def configure(self, *others, **settings):
        shop = {"url": self.receiver.url(), "topics": ["order.*"], **settings}
        self.installation.configure(dict.fromkeys(["shop", *others], shop))

    async def schedule(self, after=HOUR, **columns):
        """Schedules an event `after` from now. The payloads are numbered from 1."""
        self.sent += 1
        usual = {"topic": "order.paid", "entity_key": "order-42", "payload": json.dumps({"n": self.sent})}
        values = usual | {"destination": None, "run_at": datetime.now(UTC) + after} | columns
        if not self.is_timer:
            await insert(self.connection, **values)
            return
        named = sql.SQL(", ").join(sql.SQL("{} => %s").format(sql.Identifier(each)) for each in ("name", *values))
        await value(
            self.connection, sql.SQL("SELECT outbox.schedule({})").format(named), str(self.sent), *values.values()
        )

    async def is_refused(self, guard):
        """Runs the SQL `guard` as the owner, and returns whether a producer then fails to schedule `invoice.sent`."""
        async with self.connection.transaction(force_rollback=True):
            await self.connection.execute(f"{guard}; SET LOCAL ROLE outbox_producer")
            try:
                await self.schedule(topic="invoice.sent")
            except errors.InsufficientPrivilege, errors.CheckViolation:
                return True
        return False

    async def wait(self, time=HOUR):
        await self.connection.execute(sql.SQL(PASS_TIME).format(time))

    async def become_due(self, time=HOUR):
        await self.wait(time)
        await self.connection.execute("SELECT outbox.fire_due_timers()")

    async def run(self, after=HOUR):
        """Simulates a downtime of `after`, runs the relay until idle, and returns the received payload numbers."""
        await self.wait(after)
        await self.installation.command("run", "--until-idle")
        return [json.loads(each.body)["n"] for each in self.receiver.arrivals]

    async def says(self, command):
        done = await self.installation.command(*command.split())
        assert done.code == 0, done.error
        return done.output + done.error

    async def left_by(self, command):
        """Runs the command before the events are due, and returns how many of them still become pending jobs."""
        await self.says(command)
        await self.become_due()
        return await value(self.connection, WAITING)


def differs(subject, *, job, timer, gate=False):
    """Registers a test case with its expected results. `subject` is a row in the manual's table of differences."""

    def add(case):
        CASES.append(pytest.param(case, job, timer, id=case.__name__, marks=() if gate else pytest.mark.long))
        INTENDED.update([subject] if job != timer else [])
        return case

    return add


def same(result, *, gate=False):
    return differs(None, job=result, timer=result, gate=gate)


@same(result=True, gate=True)
async def the_manuals_policy(way):
    return await way.is_refused(snippet("docs/reference/database.md", "sql policies"))


@same(([2, 2], ["expired", "done"] * 2), gate=True)
async def max_age_counts_from_its_time_for_each_subscriber(way):
    await subscribe(way.connection, "crm", "order.*")
    way.configure("crm", max_age_s="1h")
    await way.schedule()
    await way.schedule(3 * HOUR)
    return await way.run(3 * HOUR), await column(way.connection, ENDS)


@same(([], ["expired"]))
async def expires_at(way):
    await way.schedule(expires_at=datetime.now(UTC) - HOUR)
    return await way.run(), await column(way.connection, ENDS)


@same([2])
async def a_filter(way):
    way.configure(filter={"path": "$.n", "eq": 2})
    await way.schedule()
    await way.schedule()
    return await way.run()


@same([2])
async def latest_only_among_due_events(way):
    way.configure(latest_only=["order.paid"])
    await way.schedule()
    await way.schedule()
    return await way.run()


@same([1])
async def nothing_is_sent_early_even_by_a_retry(way):
    await way.schedule()
    await way.schedule(2 * HOUR)
    await way.says("job retry --destination shop --yes")
    return await way.run()


@same(([], [1]))
async def a_pause(way):
    await way.schedule()
    await way.says("pause shop --why repair")
    paused = await way.run()
    await way.says("resume shop")
    return paused, await way.run()


@same((["dead"], [1, 1]))
async def max_attempts_and_a_redrive(way):
    way.receiver.responder = status(500)
    await way.schedule(max_attempts=1)
    await way.run()
    ends = await column(way.connection, ENDS)
    await way.says("dead redrive --destination shop --yes")
    return ends, await way.run()


@same(["unrouted"], gate=True)
async def no_subscriber(way):
    await way.schedule(topic="invoice.sent")
    await way.become_due()
    return await column(way.connection, ENDS)


@same([("crm", 1), ("shop", 1)])
async def a_backfill(way):
    await way.schedule()
    way.configure("crm")
    await way.says("backfill crm --from shop")
    await way.become_due()
    return await rows(way.connection, "SELECT destination, count(*) FROM outbox.job GROUP BY 1 ORDER BY 1")


@same(0)
async def the_erasure_of_an_entity(way):
    await way.schedule()
    return await way.left_by("job erase --entity order-42 --discard --why asked --yes")


@same(0)
async def the_erasure_of_a_tenant_with_an_endpoint(way):
    await enable(way.installation)
    await way.connection.execute("SELECT outbox.add_endpoint('acme', %s)", [way.receiver.url()])
    await way.schedule(topic="invoice.sent", tenant="acme")
    return await way.left_by("endpoint erase-tenant acme --why asked --yes")


@same(0)
async def disarm_copy(way):
    await way.schedule()
    return await way.left_by(f"disarm-copy {way.connection.info.dbname} --despite-sessions")


@same(2)
async def its_lateness_in_hours(way):
    await way.schedule()
    await way.become_due(3 * HOUR)
    [shop] = json.loads(await way.says("status --json"))["destinations"]
    return round(shop["oldest_due_age_s"] / 3_600)


@same(result=True)
async def its_history_has_its_time(way):
    await way.schedule(idempotency_key="reminder")
    await way.become_due(3 * HOUR)
    return "became due as scheduled" in await way.says("job show reminder")


@same([True, True])
async def status_and_the_entitys_list_show_that_something_waits(way):
    before = {each: await way.says(each) for each in ("status --details", "job list --entity order-42")}
    await way.schedule()
    return [await way.says(command) != said for command, said in before.items()]


@differs("Ordering", job=[1, 2], timer=[2, 1])
async def an_earlier_time_for_the_same_entity(way):
    await way.schedule(2 * HOUR)
    await way.schedule()
    return await way.run(2 * HOUR)


@differs("`priority`", job=0, timer=3, gate=True)
async def the_most_urgent_job_at_the_start_of_a_burst(way):
    for priority in [3] * 100 + [0]:
        await way.schedule(priority=priority, entity_key=None)
    await way.become_due()
    return await value(way.connection, "SELECT min(priority) FROM outbox.job")


@differs("Subscribers", job=["shop"], timer=["crm", "shop"], gate=True)
async def a_later_subscriber(way):
    await way.schedule()
    await subscribe(way.connection, "crm", "order.*")
    await way.become_due()
    return await column(way.connection, "SELECT destination FROM outbox.job ORDER BY 1")


@differs("`latest_only`", job=[2], timer=[2, 1])
async def a_newer_state_before_its_time(way):
    way.configure(latest_only=["order.paid"])
    await way.schedule(2 * HOUR)
    await way.schedule()
    await way.run()
    return await way.run()


@differs("`relay job`", job=0, timer=1)
async def job_cancel(way):
    await way.schedule()
    return await way.left_by("job cancel --entity order-42 --yes")


@differs("`relay job`", job=False, timer=True)
async def the_time_that_a_range_compares(way):
    await way.schedule()
    await way.become_due()
    return "order.paid" in await way.says("job list --since 30m")


@differs("`erase-tenant`", job=1, timer=0)
async def the_erasure_of_a_tenant_at_a_configured_destination(way):
    await enable(way.installation, destinations={"shop": {"url": way.receiver.url(), "topics": ["order.*"]}})
    await way.schedule(tenant="acme")
    await way.installation.command("endpoint", "erase-tenant", "acme", "--why", "asked", "--yes")
    return len(await way.run())


@differs("Subscribers", job=True, timer=False)
async def an_unknown_destination_is_reported_before_its_time(way):
    await way.schedule(destination="misspelt")
    return "jobs_orphaned" in await way.says("status --json")


@differs("`endpoints.discard_after_s`", job=2, timer=1)
async def the_age_limit_of_endpoints(way):
    await enable(way.installation)
    await way.connection.execute("SELECT outbox.add_endpoint('acme', %s)", [way.receiver.url()])
    name = await value(way.connection, "SELECT name FROM outbox.endpoint")
    await way.says(f"endpoint pause {name} --why repair")
    await way.schedule(topic="invoice.sent", tenant="acme", entity_key=None)
    # When this ordinary job expires, we know that the replica has scanned for old jobs.
    await insert(way.connection, topic="invoice.sent", tenant="acme", destination=None)
    await way.become_due(timedelta(days=40))
    await way.installation.start()
    await until(way.connection, "SELECT count(*) > 0 FROM outbox.job WHERE discard_reason = 'expired'")
    return (await column(way.connection, ENDS)).count("expired")


@differs("Custom constraints", job=True, timer=False, gate=True)
async def a_check_constraint(way):
    return await way.is_refused("ALTER TABLE outbox.job ADD CHECK (topic LIKE 'order.%')")


@pytest.mark.parametrize("is_timer", [False, True], ids=["job", "timer"])
@pytest.mark.parametrize(("case", "of_job", "of_timer"), CASES)
async def test_scheduled_job_and_timer_each_behave_as_documented(
    installation, connection, receiver, case, of_job, of_timer, is_timer
):
    way = Way(is_timer, installation, connection, receiver)
    way.configure()
    await subscribe(connection, "shop", "order.*")
    assert await case(way) == (of_timer if is_timer else of_job)


def test_docs_list_exactly_the_intended_differences_between_jobs_and_timers():
    assert {row[0] for row in table("docs/produce/timers.md", "difference")} == INTENDED
