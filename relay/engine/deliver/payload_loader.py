"""Loads the payloads that one database's attempts are waiting for, in batches."""

import asyncio
import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.engine.lease_owner import token_parameters
from relay.engine.payload_cache import PayloadCache
from relay.errors import UnsentError
from relay.http.tls.round_robin import RoundRobinQueue
from relay.model.delivery import CachedPayload, Job

_MEMORY_POLL_S = 0.005


@dataclass(slots=True, eq=False)
class _Load:
    job: Job
    payload: CachedPayload
    done: asyncio.Future[None]


class PayloadLoader:
    """Loads payloads into `cache`. Destinations and tenants take turns. `wake` makes the loop call `step`."""

    def __init__(self, database: Database, cache: PayloadCache, wake: Callable[[], None]) -> None:
        self.cache = cache
        self._database = database
        self._wake = wake
        self._waiting = RoundRobinQueue[_Load]()
        # A load keeps its turn until it fits and succeeds, so that smaller payloads cannot starve it.
        self._next: deque[_Load] = deque()

    async def load(self, job: Job, payload: CachedPayload, owner: str) -> bytes:
        """Loads, pins and returns a payload that is not in the cache.

        Raises UnsentError if the job's lease was lost. `owner` is the destination or tenant. The caller must limit the
        wait, because failed loads are repeated.
        """
        load = _Load(job, payload, asyncio.get_running_loop().create_future())
        self._waiting.add(owner, load, job.due_s)
        self._wake()
        await load.done
        if payload.data is None:
            raise UnsentError("the payload is no longer available")
        return payload.data

    async def step(self) -> float:
        """Loads one batch, and returns the seconds until the next. A failed batch is queued again."""
        batch, size = self._reserve_batch()
        if not batch:
            return _MEMORY_POLL_S if self._next else math.inf
        try:
            rows = await self._database.fetch("load_payloads", token_parameters([load.job.token for load in batch]))
        except Exception:
            self._next.extend(batch)
            raise
        finally:
            self.cache.release(size)
        found = {row.ordinal: row.body for row in rows}
        for ordinal, load in enumerate(batch, 1):
            if not load.done.done():
                if (data := found.get(ordinal)) is not None:
                    self.cache.add(load.payload, data)
                    self.cache.pin(load.payload)
                load.done.set_result(None)
        return 0.0

    def _reserve_batch(self) -> tuple[list[_Load], int]:
        batch, size = list[_Load](), 0
        while size < self.cache.max_batch_bytes and (self._next or self._waiting):
            load = self._next.popleft() if self._next else self._waiting.pop()
            if load.done.done():
                continue
            growth = max(0, load.payload.body_size - load.payload.size)
            if not self.cache.try_reserve(load.payload.size, growth):
                self._next.appendleft(load)
                load.payload.has_waited = True
                break
            batch.append(load)
            size += load.payload.size + growth
        return batch, size
