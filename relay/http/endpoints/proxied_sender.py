"""Sends to customer endpoints through the egress proxy, and distinguishes proxy outages from endpoint failures."""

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
from relay.http.resources.body import Body
from relay.http.resources.cpu_wait import CpuWait
from relay.http.resources.send_guard import SendGuard
from relay.http.tls_context import describe_tls_error
from relay.model.delivery import ErrorClass, RequestError, RequestResult
from relay.model.destination import Destination, RequestTemplate
from relay.model.endpoints import EndpointPolicy, EndpointProxy, ProxyFailure
from relay.rules.connection_budget import MAX_CONNECTIONS
from relay.rules.requests.method_and_path import DEFAULT_TEMPLATE

# A proxy health check starts when connecting takes longer than this. If the check waited for the connect timeout, a
# short proxy outage could be over before the check runs.
_SLOW_CONNECT_S = 1.0
# Resolver threads reserved for the host names of the proxy and of its health check URL.
_PROXY_RESOLVER_THREADS = 8
# Errors that occur before the proxy is contacted, and so cannot be caused by the proxy.
_PRE_PROXY_ERRORS = frozenset({ErrorClass.DNS, ErrorClass.EGRESS})

OnChange = Callable[[ProxyFailure | None], None]


class ProxiedSender(EndpointSender):
    """Sends to endpoints through the proxy. `template` holds the settings that all endpoints share.

    `on_change` is called with the failure when a proxy outage begins, and with None when it ends.
    """

    def __init__(self, budget: int, proxy: EndpointProxy, template: Destination, on_change: OnChange) -> None:
        super().__init__(budget)
        self.monitor = ProxyMonitor(self.test, self._on_change)
        self._template = template
        self._report_change = on_change
        self._resolver = Resolver(budget, all_families=True)
        proxy_resolver = Resolver(_PROXY_RESOLVER_THREADS, all_families=True)
        self._proxy_context = ProxyContext(
            proxy, proxy_resolver, min(_SLOW_CONNECT_S, template.connect_timeout_s / 2), self.monitor.request_test
        )

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await super().__aexit__(kind, error, trace)
        await self.monitor.close()

    @property
    def proxy_error(self) -> ProxyFailure | None:
        """The failure from the proxy's last health check, or None if the check passed."""
        return self.monitor.error

    async def send(
        self,
        destination: Destination,
        headers: list[tuple[str, str]],
        body: Body,
        guard: SendGuard | None = None,
        wait: CpuWait | None = None,
        template: RequestTemplate = DEFAULT_TEMPLATE,
    ) -> RequestResult:
        """Like `Sender.send`, but runs a proxy health check before returning an error that the proxy may have caused.

        Raises ProxyDownError if the check fails. The duration of the check is added to `wait`, so that it is not
        attributed to the endpoint.
        """
        began_s, wait = time.monotonic(), wait or CpuWait(destination)
        try:
            result = await super().send(destination, headers, body, guard, wait, template)
        except ProxyDownError as error:
            self.monitor.record_unreachable(error.why)
            raise
        if isinstance(result, RequestError) and result.error_class not in _PRE_PROXY_ERRORS:
            failed_s = time.monotonic()
            await self.monitor.require_working(began_s)
            wait.add(time.monotonic() - failed_s)
        return result

    async def test(self) -> ProxyFailure | None:
        """Runs a proxy health check. The operator configures the test URL, so private addresses are allowed."""
        url = httpx.URL(self._proxy_context.proxy.test_url)
        try:
            dialer = self._proxy_dialer(url, "any", self._proxy_context.resolver)
        except OSError as error:
            return ProxyFailure("test_url", f"endpoints.tls: {describe_tls_error(self._template.tls, error)}")
        return await check_proxy(dialer, url, self._template)

    def _create_dialer(self, destination: Destination, url: httpx.URL, proxy: httpx.URL | None) -> ProxyDialer:  # noqa: ARG002
        return self._proxy_dialer(url, destination.egress, self._resolver)

    def _proxy_dialer(self, url: httpx.URL, policy: str | tuple[str, ...], resolver: Resolver) -> ProxyDialer:
        secure = uses_tls(url, httpx.URL(self._proxy_context.proxy.url))
        return ProxyDialer(
            url,
            self._proxy_context,
            context=self._context(self._template.tls) if secure else None,
            policy=policy,
            resolver=resolver,
            pool=self.pool,
            handshakes=self.handshakes,
        )

    def _on_change(self, failure: ProxyFailure | None) -> None:
        # Idle tunnels may be broken after an outage, and a job that reused one would waste an attempt.
        self.pool.close_idle()
        self._report_change(failure)


def create_endpoint_sender(
    policy: EndpointPolicy, budget: int = MAX_CONNECTIONS, on_change: OnChange = lambda _: None
) -> EndpointSender:
    """Returns the sender for requests to customer endpoints, which uses the proxy if one is configured."""
    if policy.proxy is None:
        return EndpointSender(budget)
    return ProxiedSender(budget, policy.proxy, policy.template, on_change)
