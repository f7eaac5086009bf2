"""A race in which a settle commits, but its reply reaches the replica after the reply to a later lease check."""

import asyncio
import signal

import pytest

from tests.support.environment import POOLER
from tests.support.proxies.counting import CountingProxy
from tests.system.runtime.leases import DEADLINE_S, SHORT_LEASE


@pytest.mark.skipif(bool(POOLER), reason="the test's proxy leads past the pooler")
async def test_renewal_does_not_report_the_lease_of_a_settled_job_as_lost(installation, postgres, connection, receiver):
    checked = asyncio.Event()
    replied = []

    async def hold_the_settle(link, reply):
        if reply and link.count("settle_done"):
            await checked.wait()
        elif reply and link.count("lost_leases"):
            replied.append(link)
        elif link in replied:  # another statement on this connection means that the replica has read the reply
            checked.set()

    async with CountingProxy(postgres.port) as proxy:
        proxy.hook, installation.dsn = hold_the_settle, proxy.dsn(installation.dsn)
        installation.configure(
            {"shop": {"url": receiver.url()}}, replica=SHORT_LEASE, defaults={"deadline_s": DEADLINE_S}
        )
        replica = await installation.start("one")
        await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')")
        await asyncio.wait_for(checked.wait(), 30)
        replica.signal(signal.SIGTERM)
        await replica.ended()

    assert replica.logged("lease_lost") == []
