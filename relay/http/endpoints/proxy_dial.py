"""Opens connections to customer endpoints through the egress proxy. There is no fallback to a direct connection.

Plain HTTP also uses a CONNECT tunnel. This makes the proxy connect to the address that the egress policy approved, and
keeps the proxy's own headers and error pages from reaching a tenant.
"""

import asyncio
import contextlib
import ssl
from collections.abc import Callable, Sequence
from typing import NamedTuple

import httpx

from relay.errors import ProxyDownError
from relay.http.connections.connection import Connection, describe_error
from relay.http.connections.dial import (
    SEQUENTIAL_TIMEOUT_S,
    STAGGER_S,
    Dialer,
    authority,
    effective_port,
    host,
    interleave_families,
)
from relay.http.connections.pool import Pool
from relay.http.connections.resolver import Resolver
from relay.http.connections.tunnel import Tunnel, proxy_auth_header
from relay.http.resources.cpu_wait import CpuWait
from relay.http.resources.exhaustion import raise_if_exhausted
from relay.http.tls.handshakes import HandshakeScheduler
from relay.model.delivery import ErrorClass, RequestError
from relay.model.endpoints import EndpointProxy
from relay.rules.access.egress import is_address

# Maximum addresses tried per connection. A tenant's host name can resolve to any number of addresses, and the proxy may
# keep trying each one long after the relay has disconnected.
MAX_ADDRESSES = 4


class TunnelRejection(NamedTuple):
    """The result of a failed CONNECT request. `status` is None if the proxy sent no HTTP response."""

    status: int | None
    requires_auth: bool = False


class ProxyContext(NamedTuple):
    """State shared by all dialers that use one proxy.

    `resolver` resolves the proxy's host name. It is a separate resolver, so that hanging lookups of tenants' host names
    cannot use up its threads. `on_slow` is called when connecting takes longer than `slow_s`.
    """

    proxy: EndpointProxy
    resolver: Resolver
    slow_s: float
    on_slow: Callable[[], None]


class ProxyDialer(Dialer):
    """Opens CONNECT tunnels to the host of one URL. The egress policy applies to that host, not to the proxy."""

    def __init__(
        self,
        url: httpx.URL,
        proxy_context: ProxyContext,
        *,
        context: ssl.SSLContext | None,
        policy: str | tuple[str, ...],
        resolver: Resolver,
        pool: Pool,
        handshakes: HandshakeScheduler,
    ) -> None:
        self._proxy_context = proxy_context
        self._proxy_url = httpx.URL(proxy_context.proxy.url)
        super().__init__(
            url, self._proxy_url, context=context, policy=policy, resolver=resolver, pool=pool, handshakes=handshakes
        )

    async def connect(self, wait: CpuWait) -> Connection | RequestError:
        """Like `open`, but converts a `TunnelRejection` to a generic error that hides proxy details from tenants."""
        timer = asyncio.get_running_loop().call_later(self._proxy_context.slow_s, self._proxy_context.on_slow)
        try:
            opened = await self.open(wait)
        finally:
            timer.cancel()
        if isinstance(opened, TunnelRejection):
            reason = "it is unreachable, or webhooks may not be sent to it"
            return RequestError(ErrorClass.CONNECT, f"cannot connect to {authority(self._url)}: {reason}")
        return opened

    async def open(self, wait: CpuWait) -> Connection | RequestError | TunnelRejection:
        """Returns a connection that is ready for a request, or the reason for the failure.

        Raises ProxyDownError if the proxy is unreachable or overloaded, and ShortageError if this process runs out of a
        resource.
        """
        name = host(self._url)
        by_name = self._proxy_context.proxy.enforces_egress and not is_address(name)
        hosts = [name] if by_name else await self._allowed_addresses(self._url)
        if isinstance(hosts, RequestError):
            return hosts
        targets = [
            f"[{address}]" if ":" in address else address for address in interleave_families(hosts)[:MAX_ADDRESSES]
        ]
        with self._pool.extra_sockets(len(targets) - 1) as in_parallel:
            tunnel = await (self._open_in_parallel if in_parallel and len(targets) > 1 else self._open_sequentially)(
                targets, wait
            )
        if isinstance(tunnel, TunnelRejection):
            return tunnel
        if tunnel.transport.is_closing():
            return TunnelRejection(tunnel.status)
        return await self._connect_through(tunnel, wait)

    async def _open_sequentially(self, targets: Sequence[str], wait: CpuWait) -> Tunnel | TunnelRejection:
        """Tries the targets one at a time until a tunnel opens. All but the last get `SEQUENTIAL_TIMEOUT_S`."""
        for target in targets[:-1]:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SEQUENTIAL_TIMEOUT_S):
                    if isinstance(tunnel := await self._open_tunnel(target, wait), Tunnel):
                        return tunnel
        return await self._open_tunnel(targets[-1], wait)

    async def _open_in_parallel(self, targets: Sequence[str], wait: CpuWait) -> Tunnel | TunnelRejection:
        """Tries the targets in parallel, staggered by `STAGGER_S` (Happy Eyeballs), and returns the first open tunnel.

        aiohappyeyeballs cannot be used here, because it only races plain TCP connections.
        """
        remaining, tasks, winner = list(targets), list[asyncio.Task[Tunnel | TunnelRejection]](), None
        try:
            while winner is None and (remaining or not all(task.done() for task in tasks)):
                if remaining:
                    tasks.append(asyncio.create_task(self._open_tunnel(remaining.pop(0), wait)))
                running = [task for task in tasks if not task.done()]
                await asyncio.wait(
                    running, timeout=STAGGER_S if remaining else None, return_when=asyncio.FIRST_COMPLETED
                )
                winner = next(filter(None, map(_tunnel_if_open, tasks)), None)
        finally:
            for task in tasks:
                task.cancel()
                if (tunnel := _tunnel_if_open(task)) and tunnel is not winner:
                    tunnel.transport.abort()
        # If no tunnel opened, raise any task's exception rather than return the proxy's rejection of another address.
        # The address whose task raised might have been reachable.
        return winner or [task.result() for task in tasks][-1]

    async def _open_tunnel(self, target: str, wait: CpuWait) -> Tunnel | TunnelRejection:
        tunnel = await self._connect_to_proxy(wait)
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(tunnel.transport.abort)
            if await tunnel.open(f"{target}:{effective_port(self._url)}", proxy_auth_header(self._proxy_url)):
                if tunnel.is_overloaded:
                    raise ProxyDownError(f"it answers CONNECT with status {tunnel.status}", is_overloaded=True)
                return TunnelRejection(tunnel.status, tunnel.requires_auth)
            cleanup.pop_all()
        return tunnel

    async def _connect_to_proxy(self, wait: CpuWait) -> Tunnel:
        """Connects to the proxy itself.

        No tenant input affects this step, so a failure raises ProxyDownError without needing a health check.
        """
        tunnel, step = Tunnel(), "its name does not resolve"
        try:
            addresses = await self._proxy_context.resolver.resolve(host(self._proxy_url))
            step = "it accepts no connection"
            tls = await self._open_socket(tunnel, addresses, self._proxy_url, wait)
            step = "the TLS handshake with it failed"
            if tls is not None:
                await tls.wait_for_handshake()
        except OSError as error:
            raise_if_exhausted(error)
            raise ProxyDownError(f"{step}: {describe_error(error)}") from None
        return tunnel


def _tunnel_if_open(task: asyncio.Task[Tunnel | TunnelRejection]) -> Tunnel | None:
    if not task.done() or task.cancelled() or task.exception():
        return None
    return result if isinstance(result := task.result(), Tunnel) else None
