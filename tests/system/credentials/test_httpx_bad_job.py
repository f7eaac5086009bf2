"""An `httpx.Auth` that fails for only one job. See tests/unit/engine/test_uncounted_attempts.py for the rule."""

from tests.support.modes import modes
from tests.support.queries import rows
from tests.support.waiting import eventually
from tests.system.credentials import flows

DEAD = "SELECT id, attempts FROM outbox.job WHERE status = 'dead'"


@modes("single", without=["endpoint", "run"])
async def test_job_whose_auth_flow_raises_exhausts_its_attempts_while_other_jobs_succeed(mode, connection):
    async def dead_beside_traffic():
        await mode.insert("shop")
        return await rows(connection, DEAD)

    await mode.configure("shop", httpx={"auth": f"{flows.__name__}:Choosy"}, retry={"max_attempts": 2})
    [bad] = await mode.insert("shop", topic="unknown")
    await mode.start()

    assert await eventually(dead_beside_traffic, every_s=0.2) == [(bad, 2)]
