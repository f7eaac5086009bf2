"""Health checks for the egress proxy of customer endpoints. A check, or *test*, sends a request through the proxy.

A failed delivery does not show whether the proxy caused the failure: an unresponsive proxy looks like an unresponsive
host, and some proxies return 407 both for a forbidden host and for a wrong password. A tenant's deliveries can
therefore trigger a check, but never affect its result.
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

TEST_INTERVAL_S = 0.5  # minimum pause between health checks, however many deliveries fail

_NO_RESPONSE = "endpoints.proxy_test_url does not answer through it"


async def check_proxy(dialer: ProxyDialer, url: httpx.URL, template: Destination) -> ProxyFailure | None:
    """Sends a GET request to `url` through the proxy. Returns None if any response arrives, or else the failure.

    Opening a tunnel is not a sufficient check, because a proxy may confirm the tunnel before connecting, or drop it
    afterwards. Raises ShortageError if this process runs out of a resource.
    """
    loop, wait, timeout_s = asyncio.get_running_loop(), CpuWait(template), template.connect_timeout_s
    head = f"{request_preamble('GET', url, None)}Connection: close\r\n\r\n".encode("ascii")
    try:
        opened = await wait.run_until(dialer.open(wait), loop.time() + timeout_s)
        if isinstance(opened, TunnelRejection):
            return _rejection_failure(opened)
        if isinstance(opened, RequestError):
            return ProxyFailure("test_url", f"{_NO_RESPONSE}: {opened.detail}")
        result = await opened.post(head, b"", loop.time() + timeout_s)
    except ProxyDownError as error:
        return ProxyFailure("limits" if error.is_overloaded else "connection", error.why)
    except TimeoutError:
        return ProxyFailure("test_url", f"it is silent, or {_NO_RESPONSE} within {timeout_s:.15g} s")
    opened.abort()
    return ProxyFailure("test_url", f"{_NO_RESPONSE}: {result.detail}") if isinstance(result, RequestError) else None


def _rejection_failure(rejection: TunnelRejection) -> ProxyFailure:
    status, requires_auth = rejection
    if status is None:
        return ProxyFailure("connection", "it sends no HTTP response to CONNECT")
    if requires_auth:
        return ProxyFailure("credentials", f"it answers CONNECT with status {status}")
    return ProxyFailure("test_url", f"{_NO_RESPONSE}: it answers CONNECT with status {status}")


class ProxyMonitor:
    """Runs proxy health checks one at a time: on request, and repeatedly after a failure until a check passes.

    `on_change` is called with the failure when an outage begins, and with None when it ends.
    """

    def __init__(
        self, test: Callable[[], Awaitable[ProxyFailure | None]], on_change: Callable[[ProxyFailure | None], None]
    ) -> None:
        #: The failure from the last health check, or None if the check passed. Other threads may read it.
        self.error: ProxyFailure | None = None
        self._test = test
        self._on_change = on_change
        # The last time the proxy was known to be down, and the start time of the last successful check.
        self._failed_s = self._passed_s = -math.inf
        self._failure_reason = ""
        self._is_requested = False
        self._task: asyncio.Task[None] | None = None
        self._test_done: asyncio.Future[None] | None = None

    def request_test(self) -> None:
        """Schedules a health check without waiting for it."""
        self._is_requested = True
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run(), name="proxy test")

    def record_unreachable(self, reason: str) -> None:
        """Records that a delivery has just found the proxy unreachable or overloaded, and schedules a health check."""
        self._failed_s, self._failure_reason = time.monotonic(), reason
        self.request_test()

    async def require_working(self, since_s: float) -> None:
        """Waits until a health check that started after this call has passed.

        Raises ProxyDownError if the proxy has been down at any time since `since_s` (monotonic), and ShortageError if
        this process lacks the resources to run the check.
        """
        requested_s = time.monotonic()
        while self.error is None and self._failed_s < since_s:
            if self._passed_s >= requested_s:
                return
            self.request_test()
            self._test_done = self._test_done or asyncio.get_running_loop().create_future()
            await asyncio.shield(self._test_done)
        raise ProxyDownError(self._failure_reason)

    async def close(self) -> None:
        """Cancels the health check task."""
        if self._task is not None:
            await cancel([self._task])

    async def _run(self) -> None:
        while self._is_requested or self.error is not None:
            self._is_requested, began_s, error = False, time.monotonic(), None
            try:
                self._record(await self._test(), began_s)
            except Exception as raised:  # noqa: BLE001 - re-raised in the callers of `require_working`
                error = raised
            if (test_done := self._test_done) is not None:
                self._test_done = None
                test_done.set_exception(error) if error else test_done.set_result(None)
                with contextlib.suppress(Exception):
                    test_done.result()  # avoids asyncio's "never retrieved" log message if no caller is left
            await asyncio.sleep(TEST_INTERVAL_S)

    def _record(self, failure: ProxyFailure | None, began_s: float) -> None:
        previous, self.error = self.error, failure
        if failure is None:
            self._passed_s = began_s
        if latest_failure := failure or previous:
            self._failed_s, self._failure_reason = time.monotonic(), latest_failure.why
        if (failure is None) != (previous is None):
            self._on_change(failure)
