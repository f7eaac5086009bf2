"""The `/metrics` response is rendered in a worker thread."""

import asyncio
import threading

from relay.web import metrics
from relay.web.server import serve
from tests.support.telemetry.scrape import ReplicaClient


async def test_rendering_metrics_does_not_block_the_event_loop() -> None:
    began, went_on = asyncio.Event(), threading.Event()
    loop = asyncio.get_running_loop()

    def text() -> bytes:
        loop.call_soon_threadsafe(began.set)
        assert went_on.wait(30), "the event loop stood still"
        return b"page"

    async with serve(metrics.routes(text), host="127.0.0.1", port=0) as port:
        scrape = asyncio.create_task(ReplicaClient(port).get("/metrics"))
        await began.wait()
        went_on.set()
        assert await scrape == (200, "page")
