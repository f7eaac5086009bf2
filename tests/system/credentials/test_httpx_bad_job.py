"""An `httpx.Auth` that fails only one job. tests/unit/engine/test_uncounted_attempts.py has the rule."""

from tests.support.modes import modes
from tests.support.queries import rows
from tests.support.waiting import eventually
from tests.system.credentials import flows

DEAD = "SELECT id, attempts FROM outbox.job WHERE status = 'dead'"


@modes("single", without=["endpoint", "run"])
async def test_a_job_for_which_the_flow_raises_beside_deliveries_uses_up_its_attempts(mode, connection):
    async def dead_beside_traffic():
        await mode.insert("shop")
        return await rows(connection, DEAD)

    await mode.configure("shop", httpx={"auth": f"{flows.__name__}:Choosy"}, retry={"max_attempts": 2})
    [bad] = await mode.insert("shop", topic="unknown")
    await mode.start()

    assert await eventually(dead_beside_traffic, every_s=0.2) == [(bad, 2)]
