"""A steady stream of jobs to a receiver that verifies each request with the official Standard Webhooks library."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field
from itertools import cycle

from aiohttp import web
from psycopg import AsyncConnection
from standardwebhooks import Webhook, WebhookVerificationError

from tests.support.endpoints.tenants import SECRET, insert, numbers
from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import WAIT_TIMEOUT_S

_IN_FLIGHT = 8


@dataclass
class Traffic:
    """The state of a job stream. The receiver verifies with `secret`, and adds jobs that fail to `unverified`."""

    receiver: Receiver
    secret: str = SECRET
    inserted: int = 0
    unverified: list[int] = field(default_factory=list)

    async def verify(self, arrival: Arrival) -> web.StreamResponse:
        try:
            Webhook(self.secret).verify(arrival.body, dict(arrival.headers))
        except WebhookVerificationError:
            self.unverified.append(json.loads(arrival.body)["n"])
        return web.Response(status=204)

    async def passes(self, more: int = 0) -> None:
        """Waits until all jobs inserted so far, plus `more` additional jobs, have arrived."""
        wanted = set(range(self.inserted + more))
        await self.receiver.wait_until(lambda arrivals: wanted <= set(numbers(arrivals)), WAIT_TIMEOUT_S)


@contextlib.asynccontextmanager
async def run_traffic(dsn: str, traffic: Traffic, tenants: Sequence[str]) -> AsyncIterator[None]:
    """Inserts jobs for the tenants round-robin, as fast as they are delivered. On exit, waits for all to arrive."""
    receiver, stopping = traffic.receiver, False
    receiver.responder = traffic.verify

    async def produce() -> None:
        async with await AsyncConnection.connect(dsn, autocommit=True) as connection:
            for tenant in cycle(tenants):
                if stopping:
                    return
                traffic.inserted += 1
                await insert(connection, tenant, traffic.inserted - 1, entity=f"order-{traffic.inserted % 5}")
                await receiver.wait_until(
                    lambda arrivals: traffic.inserted - len(arrivals) < _IN_FLIGHT, WAIT_TIMEOUT_S
                )

    async with asyncio.TaskGroup() as group:
        group.create_task(produce())
        yield
        stopping = True
    await traffic.passes()
