"""Sends to endpoints through the operator's proxy, and tells its outages from those of the endpoints."""

import math
import time
from collections.abc import Callable
from types import TracebackType

import httpx

from relay.errors import ProxyDownError
from relay.http.connections.dial import uses_tls
from relay.http.connections.resolver import Resolver
from relay.http.endpoints.proxy_check import ProxyMonitor, check_proxy
from relay.http.endpoints.proxy_dial import ProxyContext, ProxyDialer
from relay.http.endpoints.sender import EndpointSender
from relay.http.resources.cpu_wait import CpuWait
from relay.http.tls_context import describe_tls_error
from relay.model.delivery import ErrorClass, RequestError, RequestResult
from relay.model.destination import Destination, RequestTemplate
from relay.model.endpoints import EndpointPolicy, EndpointProxy, ProxyFailure
from relay.rules.connection_budget import MAX_CONNECTIONS
from relay.rules.requests.method_and_path import DEFAULT_TEMPLATE

# A test of the proxy begins when a connection is not open after this time. A test that began only at the timeout would
# miss an outage of the proxy that has ended by then.
_SLOW_S = 1.0
# How many threads look up the names of the proxy and of the test URL.
_OWN_LOOK_UPS = 8
# The faults that occur before the proxy is asked.
_BEFORE_PROXY = frozenset({ErrorClass.DNS, ErrorClass.EGRESS})

OnChange = Callable[[ProxyFailure | None], None]


class ProxiedSender(EndpointSender):
    """Sends to endpoints through the proxy. `template` has the settings of all endpoints.

    `on_change` gets the fault when an outage of the proxy begins, and None when it ends.
    """

    def __init__(self, budget: int, proxy: EndpointProxy, template: Destination, on_change: OnChange) -> None:
        super().__init__(budget)
        self.monitor = ProxyMonitor(self.test, self._on_change)
        self._template = template
        self._report = on_change
        self._resolver = Resolver(budget, all_families=True)
        own = Resolver(_OWN_LOOK_UPS, all_families=True)
        self._access = ProxyContext(proxy, own, min(_SLOW_S, template.connect_timeout_s / 2), self.monitor.request_test)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await super().__aexit__(kind, error, trace)
        await self.monitor.close()

    @property
    def proxy_error(self) -> ProxyFailure | None:
        """Why the proxy has failed its last test, if it has."""
        return self.monitor.error

    async def send(
        self,
        destination: Destination,
        headers: list[tuple[str, str]],
        body: bytes,
        expires_s: float = math.inf,
        wait: CpuWait | None = None,
        form: RequestTemplate = DEFAULT_TEMPLATE,
    ) -> RequestResult:
        """Like `Sender.send`, but returns a fault only after the proxy has passed a test; else raises ProxyDownError.

        `wait` counts the time of that test, which the endpoint has not caused.
        """
        began_s, wait = time.monotonic(), wait or CpuWait(destination)
        try:
            result = await super().send(destination, headers, body, expires_s, wait, form)
        except ProxyDownError as error:
            self.monitor.record_unreachable(error.why)
            raise
        if isinstance(result, RequestError) and result.error_class not in _BEFORE_PROXY:
            failed_s = time.monotonic()
            await self.monitor.require_working(began_s)
            wait.add(time.monotonic() - failed_s)
        return result

    async def test(self) -> ProxyFailure | None:
        """Tests the proxy now. The test URL is the operator's, so it may have a private address."""
        url = httpx.URL(self._access.proxy.test_url)
        try:
            dialler = self._through_proxy(url, "any", self._access.resolver)
        except OSError as error:
            return ProxyFailure("test_url", f"endpoints.tls: {describe_tls_error(self._template.tls, error)}")
        return await check_proxy(dialler, url, self._template)

    def _create_dialer(self, destination: Destination, url: httpx.URL, proxy: httpx.URL | None) -> ProxyDialer:  # noqa: ARG002
        return self._through_proxy(url, destination.egress, self._resolver)

    def _through_proxy(self, url: httpx.URL, policy: str | tuple[str, ...], resolver: Resolver) -> ProxyDialer:
        secure = uses_tls(url, httpx.URL(self._access.proxy.url))
        return ProxyDialer(
            url,
            self._access,
            context=self._context(self._template.tls) if secure else None,
            policy=policy,
            resolver=resolver,
            pool=self.pool,
            handshakes=self.handshakes,
        )

    def _on_change(self, fault: ProxyFailure | None) -> None:
        # A tunnel from before the outage may lead nowhere, and the attempt that tried it would be charged.
        self.pool.close_idle()
        self._report(fault)


def create_endpoint_sender(
    policy: EndpointPolicy, budget: int = MAX_CONNECTIONS, on_change: OnChange = lambda _: None
) -> EndpointSender:
    """Returns the sender for everything that goes to an endpoint."""
    if policy.proxy is None:
        return EndpointSender(budget)
    return ProxiedSender(budget, policy.proxy, policy.template, on_change)
