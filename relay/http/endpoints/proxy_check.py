"""Finds out whether the proxy of the endpoints works, by a request of the relay's own through it.

A failed attempt does not show whether the proxy is at fault. A silent proxy looks like a silent host, and some proxies
answer 407 for a forbidden host as for a wrong password. So a tenant's attempts can cause a test, but have no part in
its result.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable

import httpx

from relay.errors import ProxyDownError
from relay.http.endpoints.proxy_dial import ProxyDialer, TunnelRejection
from relay.http.resources.cpu_wait import CpuWait
from relay.http.transport import request_preamble
from relay.model.delivery import RequestError
from relay.model.destination import Destination
from relay.model.endpoints import ProxyFailure
from relay.tasks import cancel

TEST_INTERVAL_S = 0.5  # between two tests, however many attempts fail

_NO_ANSWER = "endpoints.proxy_test_url does not answer through it"


async def check_proxy(dialler: ProxyDialer, url: httpx.URL, template: Destination) -> ProxyFailure | None:
    """Send a GET request to `url`; return None if any response arrives. Raises ShortageError.

    A tunnel alone proves too little: a proxy may confirm it before it connects, or drop it afterwards.
    """
    loop, wait, limit_s = asyncio.get_running_loop(), CpuWait(template), template.connect_timeout_s
    head = f"{request_preamble('GET', url, None)}Connection: close\r\n\r\n".encode("ascii")
    try:
        opened = await wait.run_until(dialler.open(wait), loop.time() + limit_s)
        if isinstance(opened, TunnelRejection):
            return _refused(opened)
        if isinstance(opened, RequestError):
            return ProxyFailure("test_url", f"{_NO_ANSWER}: {opened.detail}")
        result = await opened.post(head, b"", loop.time() + limit_s)
    except ProxyDownError as error:
        return ProxyFailure("limits" if error.is_overloaded else "connection", error.why)
    except TimeoutError:
        return ProxyFailure("test_url", f"it is silent, or {_NO_ANSWER} within {limit_s:.15g} s")
    opened.abort()
    return ProxyFailure("test_url", f"{_NO_ANSWER}: {result.detail}") if isinstance(result, RequestError) else None


def _refused(refusal: TunnelRejection) -> ProxyFailure:
    status, wants_password = refusal
    if status is None:
        return ProxyFailure("connection", "it sends no HTTP response to CONNECT")
    if wants_password:
        return ProxyFailure("credentials", f"it answers CONNECT with status {status}")
    return ProxyFailure("test_url", f"{_NO_ANSWER}: it answers CONNECT with status {status}")


class ProxyMonitor:
    """Runs one `test` at a time: when it is asked to, and from a failed one until one passes.

    `on_change` gets the fault when an outage begins, and None when it ends.
    """

    def __init__(
        self, test: Callable[[], Awaitable[ProxyFailure | None]], on_change: Callable[[ProxyFailure | None], None]
    ) -> None:
        #: The result of the last test. Other threads may read it.
        self.error: ProxyFailure | None = None
        self._test = test
        self._on_change = on_change
        # When the proxy was last known not to work, and when the last test that passed began.
        self._failed_s = self._passed_s = -math.inf
        self._why = ""
        self._wanted = False
        self._task: asyncio.Task[None] | None = None
        self._ended: asyncio.Future[None] | None = None

    def request_test(self) -> None:
        """Have a test begin soon."""
        self._wanted = True
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run(), name="proxy test")

    def record_unreachable(self, why: str) -> None:
        """Record that the proxy was unreachable or overloaded just now."""
        self._failed_s, self._why = time.monotonic(), why
        self.request_test()

    async def require_working(self, since_s: float) -> None:
        """Return when a test that began after this call has passed.

        Raises ProxyDownError if the proxy has failed at any time since `since_s` (monotonic), and ShortageError if this
        process cannot test it.
        """
        asked_s = time.monotonic()
        while self.error is None and self._failed_s < since_s:
            if self._passed_s >= asked_s:
                return
            self.request_test()
            self._ended = self._ended or asyncio.get_running_loop().create_future()
            await asyncio.shield(self._ended)
        raise ProxyDownError(self._why)

    async def close(self) -> None:
        """End the tests."""
        if self._task is not None:
            await cancel([self._task])

    async def _run(self) -> None:
        while self._wanted or self.error is not None:
            self._wanted, began_s, error = False, time.monotonic(), None
            try:
                self._record(await self._test(), began_s)
            except Exception as raised:  # noqa: BLE001 - it is raised again in the attempts that wait
                error = raised
            if (ended := self._ended) is not None:
                self._ended = None
                ended.set_exception(error) if error else ended.set_result(None)
                with contextlib.suppress(Exception):
                    ended.result()  # If all attempts were cancelled, asyncio would log an exception never retrieved.
            await asyncio.sleep(TEST_INTERVAL_S)

    def _record(self, fault: ProxyFailure | None, began_s: float) -> None:
        before, self.error = self.error, fault
        if fault is None:
            self._passed_s = began_s
        if known := fault or before:
            self._failed_s, self._why = time.monotonic(), known.why
        if (fault is None) != (before is None):
            self._on_change(fault)
