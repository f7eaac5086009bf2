"""The body of a request whose payload is in the cache, and can be evicted while the request is in flight."""

import asyncio
import zlib
from dataclasses import replace

from relay.cooperative import run_cooperatively
from relay.engine.deliver.payload_loader import PayloadLoader
from relay.errors import UnsentError
from relay.http.resources.cpu_wait import CpuWait
from relay.http.resources.send_guard import SendGuard
from relay.model.delivery import CachedPayload, Job
from relay.model.destination import Destination, RequestTemplate
from relay.rules.requests.body import render_body


class CachedBody:
    """Implements `relay.http.resources.body.LargeBody`.

    `data` was rendered from `job` and `template`, and replaces the job's `payload` in the cache.
    """

    def __init__(
        self,
        job: Job,
        payload: CachedPayload,
        data: bytes,
        destination: Destination,
        template: RequestTemplate,
        loader: PayloadLoader,
        wait: CpuWait,
        guard: SendGuard,
    ) -> None:
        self.until_s = asyncio.get_running_loop().time() + destination.deadline_s + wait.remaining_s
        self._job = job
        self._length = len(data)
        self._payload = payload
        self._destination = destination
        self._template = template
        self._loader = loader
        self._wait = wait
        self._guard = guard
        loader.cache.add_body(payload, data)

    def __len__(self) -> int:
        return self._length

    @property
    def is_loaded(self) -> bool:
        """Whether `read` would return without waiting."""
        return self._payload.data is not None

    async def read(self) -> bytes:
        """Returns the body, after loading and rendering the payload again if necessary."""
        data = self._payload.data
        if data is None:
            data = await self._reload()
            self._loader.cache.replace(self._payload, data)
        self._loader.cache.touch(self._payload)
        return data

    async def _reload(self) -> bytes:
        checksum = self._payload.checksum
        try:
            async with asyncio.timeout_at(self.until_s):
                job = replace(self._job, body=await self._loader.load(self._job, self._payload, self._wait.owner))
        except TimeoutError:
            raise UnsentError("the payload was not loaded in time") from None
        data = (await run_cooperatively(render_body(job, self._template, self._destination.key_suffix))).body
        # The request is already signed and may be half written, so a manual UPDATE of the row must not change it.
        if len(data) != self._length or (checksum is not None and zlib.crc32(data) != checksum):
            raise UnsentError("the payload has changed")
        await self._guard.confirm(self._wait)
        return data

    def on_written(self) -> None:
        """Frees the body."""
        self._loader.cache.free(self._payload)
