"""A job that is overtaken while it is redriven or routed is withheld or reported, even if another session holds a lock.

Each test pauses the operation before its commit, and starts a newer job of the same entity in that pause.
"""

import asyncio
from dataclasses import dataclass

import pytest

from relay.database.connection.pool import Database
from relay.endpoints.scope import TenantScope
from relay.engine.lanes import overtaking
from relay.operator.bulk.redrive import redrive_jobs
from tests.support.databases import connected
from tests.support.endpoints.fixtures import database, installation  # noqa: F401 - fixtures
from tests.support.endpoints.installation import SECTION
from tests.support.endpoints.policy import POLICY
from tests.support.endpoints.rows import DEAD, job
from tests.support.installation import SECRET, Installation
from tests.support.queries import Connection, until, value
from tests.support.responders import ResponseBarrier
from tests.support.web import dashboard, portal
from tests.system.order.pauses import pause_points

UNROUTED = {"status": "'unrouted'", "destination": "NULL"}
WAITING_SESSIONS = "SELECT count(*) = %s FROM pg_locks WHERE NOT granted"
# An UPDATE that reads the table counts as an open claim, so the operation cannot check the job before it is locked.
LOCK = "UPDATE outbox.job SET priority = priority WHERE id = (SELECT id FROM outbox.job WHERE id = %s)"
END_HOLD = "UPDATE outbox.job SET run_at = now() WHERE status IN ('pending', 'blocked')"
IS_DUE = "SELECT run_at <= clock_timestamp() FROM outbox.job WHERE status = 'pending'"
# Longer than the wait for open claims plus the lock timeout.
LOCK_S = 4.0
LONG = pytest.mark.long


@dataclass(frozen=True)
class Operator:
    """Sends an undelivered job of the tenant acme through one of the public interfaces."""

    installation: Installation
    connection: Connection
    endpoint: str

    async def add_job(self, caller: str) -> int:
        return await job(self.connection, "acme", UNROUTED if caller.endswith("route") else DEAD, entity_key="e")

    async def send(self, caller: str, job_id: int) -> tuple[int, str]:
        """Returns the exit code or HTTP status, and the text."""
        interface, _, action = caller.partition(" ")
        return await getattr(self, f"_{interface}")(action, job_id)

    async def _cli(self, action: str, job_id: int) -> tuple[int, str]:
        line = {
            "redrive": f"dead redrive {job_id} --yes",
            "route": "route",
            "resend": f"endpoint resend {self.endpoint} {job_id}",
            "range": f"endpoint resend {self.endpoint} --since 1h",
        }[action]
        done = await self.installation.command(*line.split(), within_s=60)
        return done.code, done.output + done.error

    async def _api(self, action: str, job_id: int) -> tuple[int, str]:
        path, body = {
            "redrive": ("dead/redrive", {"ids": [job_id]}),
            "route": ("route", {}),
            "resend": (f"tenants/acme/jobs/{job_id}/resend", {}),
            "range": (f"tenants/acme/endpoints/{self.endpoint}/resend", {"since": "1h"}),
        }[action]
        async with (
            dashboard.site(self.installation.dsn, endpoints=POLICY) as site,
            site.api_client(dashboard.TOKENS["admin"]) as client,
        ):
            response = await client.post(f"/admin/api/v1/{path}", json=body)
        return response.status_code, response.text

    async def _dashboard(self, action: str, job_id: int) -> tuple[int, str]:
        path, fields = {"redrive": ("dead/redrive", {"ids": str(job_id)}), "route": ("route", {})}[action]
        async with dashboard.site(self.installation.dsn, endpoints=POLICY) as site, site.browser() as browser:
            await dashboard.log_in(browser, dashboard.TOKENS["admin"])
            token = dashboard.form_token(await browser.get("/admin/dead"))
            response = await browser.post(f"/admin/{path}", data={"form_token": token, **fields})
        return response.status_code, portal.text(response)

    async def _portal(self, action: str, job_id: int) -> tuple[int, str]:
        path, fields = {
            "resend": (f"{portal.event(job_id)}/resend", {}),
            "range": (f"/endpoints/{self.endpoint}/resend", {"since": "2020-01-01T00:00"}),
        }[action]
        async with (
            Database(self.installation.dsn, name="portal") as pool,
            portal.site(TenantScope(pool, POLICY, "acme", "Ada")) as site,
        ):
            response = await (await site.enter("acme")).post(path, fields)
        return response.status_code, portal.text(response)


@pytest.fixture
async def operator(installation, connection, receiver) -> Operator:  # noqa: F811 - a fixture
    installation.configure({}, endpoints={**SECTION, "reveal": ["sequence"]})
    await connection.execute("SELECT outbox.add_endpoint('acme', %s, secret => %s)", (receiver.url(), SECRET))
    return Operator(installation, connection, await value(connection, "SELECT name FROM outbox.endpoint"))


async def race(operator, receiver, caller, *, locks, unlock_first=False):
    """Sends an old job while a newer job starts, and locks the `locks` job. Returns both ids and the result."""
    connection, receiver.responder = operator.connection, ResponseBarrier()
    ids = {"old": await operator.add_job(caller)}
    await operator.installation.start()
    # The replica cannot encrypt the endpoint's secret while a paused resend has locked the endpoint.
    await until(connection, "SELECT sealed IS NOT NULL FROM outbox.endpoint")
    async with pause_points(connection, ids["old"], caller) as points, connected(operator.installation.dsn) as other:
        await points.let_change()
        sending = asyncio.create_task(operator.send(caller, ids["old"]))
        await until(connection, WAITING_SESSIONS, 1)
        ids["newer"] = await job(connection, "acme", entity_key="e")
        await receiver.wait_arrived(1)
        async with other.transaction():
            locking = asyncio.create_task(other.execute(LOCK, [ids[locks]]))
            await (until(connection, WAITING_SESSIONS, 2) if locks == "old" else locking)
            await points.let_commit()
            await locking
            await asyncio.wait([sending], timeout=LOCK_S if unlock_first else None)
        result = await sending
    receiver.responder.release()
    return ids["old"], ids["newer"], result


async def deliver_the_rest(connection, receiver):
    """Delivers a last job of the entity. Returns the ids that the receiver got before that job."""
    await connection.execute(END_HOLD)
    last = await job(connection, "acme", entity_key="e")
    arrivals = await receiver.wait_until(lambda arrivals: last in {each.sequence for each in arrivals})
    return [each.sequence for each in arrivals[:-1]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("caller", "code", "text"),
    [
        ("cli redrive", 5, "1 job skipped"),
        ("portal resend", 409, "Send anyway"),
        pytest.param("cli route", 5, "1 kept as dead letters", marks=LONG),
        pytest.param("cli resend", 5, "a newer job of the same entity", marks=LONG),
        pytest.param("cli range", 5, "1 job skipped", marks=LONG),
        pytest.param("api redrive", 200, '"changed": 0', marks=LONG),
        pytest.param("api route", 200, '"dead": 1', marks=LONG),
        pytest.param("api resend", 409, "a newer job of the same entity", marks=LONG),
        pytest.param("api range", 200, '"skipped": 1', marks=LONG),
        pytest.param("dashboard redrive", 200, "1 job skipped", marks=LONG),
        pytest.param("dashboard route", 200, "dead letter", marks=LONG),
        pytest.param("portal range", 200, "Send 1 older event anyway", marks=LONG),
    ],
)
async def test_overtaken_job_is_not_sent_if_the_newer_job_is_locked(operator, connection, receiver, caller, code, text):
    _, newer, result = await race(operator, receiver, caller, locks="newer")
    assert await deliver_the_rest(connection, receiver) == [newer]
    assert (result[0], text in result[1]) == (code, True), result


@LONG
async def test_overtaken_job_is_not_sent_if_its_own_lock_outlasts_the_lock_timeout(operator, connection, receiver):
    _, newer, (code, _) = await race(operator, receiver, "cli redrive", locks="old", unlock_first=True)
    assert (await deliver_the_rest(connection, receiver), code) == ([newer], 5)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("caller", "code", "text"),
    [
        ("api redrive", 409, "job {} could not be withdrawn"),
        ("portal resend", 409, "may arrive after a newer event"),
        pytest.param("cli redrive", 5, "job {} could not be withdrawn", marks=LONG),
        pytest.param("api route", 409, "job {} could not be withdrawn", marks=LONG),
        pytest.param("api resend", 409, "job {} could not be withdrawn", marks=LONG),
        pytest.param("api range", 409, "job {} could not be withdrawn", marks=LONG),
        pytest.param("dashboard redrive", 409, "job {} could not be withdrawn", marks=LONG),
        pytest.param("dashboard route", 409, "job {} could not be withdrawn", marks=LONG),
        pytest.param("portal range", 409, "may arrive after a newer event", marks=LONG),
    ],
)
async def test_overtaken_job_that_stays_locked_is_reported(operator, receiver, monkeypatch, caller, code, text):
    monkeypatch.setattr(overtaking, "_MAX_WITHDRAW_S", 0.0)
    old, _, result = await race(operator, receiver, caller, locks="old")
    assert (result[0], text.format(old) in result[1]) == (code, True), result


async def test_foreign_key_check_does_not_leave_a_redriven_job_on_hold(operator, connection):
    old = await operator.add_job("redrive")
    parameters = {"ids": [old], "force": False, "actor": "Ada", "why": None}
    async with Database(operator.installation.dsn, name="redrive") as pool, connection.transaction():
        async with overtaking.guard_order(pool) as guard:
            async with pool.transaction() as transaction:
                await redrive_jobs(transaction, parameters, guard)
            assert await value(connection, IS_DUE + " FOR KEY SHARE") is False
        assert await value(connection, IS_DUE) is True
