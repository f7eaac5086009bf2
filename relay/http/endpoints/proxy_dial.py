"""Opens the connections of endpoints through the operator's proxy, and never in another way.

Plain http goes through a tunnel too. So the proxy connects to the address that was checked, and neither its headers nor
its error pages reach a tenant.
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

# A tenant's name can have any number of addresses, and a proxy may keep trying each long after the relay has left.
MAX_ADDRESSES = 4


class TunnelRejection(NamedTuple):
    """The proxy has opened no tunnel. `status` is None if it sent no HTTP response."""

    status: int | None
    requires_auth: bool = False


class ProxyContext(NamedTuple):
    """What the diallers of one proxy share.

    `resolver` looks up the proxy's name. It is separate, so that tenants' names that hang cannot take its threads.
    `on_slow` is called when a connection is not open after `slow_s`.
    """

    proxy: EndpointProxy
    resolver: Resolver
    slow_s: float
    on_slow: Callable[[], None]


class ProxyDialer(Dialer):
    """Opens connections to the host of one URL through tunnels. The egress policy applies to that host."""

    def __init__(
        self,
        url: httpx.URL,
        access: ProxyContext,
        *,
        context: ssl.SSLContext | None,
        policy: str | tuple[str, ...],
        resolver: Resolver,
        pool: Pool,
        handshakes: HandshakeScheduler,
    ) -> None:
        self._access = access
        self._via = httpx.URL(access.proxy.url)
        super().__init__(
            url, self._via, context=context, policy=policy, resolver=resolver, pool=pool, handshakes=handshakes
        )

    async def connect(self, wait: CpuWait) -> Connection | RequestError:
        """Like `open`, but a refusal is a fault that tells a tenant nothing about the proxy or its network."""
        timer = asyncio.get_running_loop().call_later(self._access.slow_s, self._access.on_slow)
        try:
            opened = await self.open(wait)
        finally:
            timer.cancel()
        if isinstance(opened, TunnelRejection):
            why = "it is unreachable, or webhooks may not be sent to it"
            return RequestError(ErrorClass.CONNECT, f"cannot connect to {authority(self._url)}: {why}")
        return opened

    async def open(self, wait: CpuWait) -> Connection | RequestError | TunnelRejection:
        """Return a connection that is ready for a request, or why there is none.

        Raises ProxyDownError if the proxy is unreachable or overloaded, and ShortageError if this process lacks a
        resource.
        """
        name = host(self._url)
        by_name = self._access.proxy.enforces_egress and not is_address(name)
        hosts = [name] if by_name else await self._allowed_addresses(self._url)
        if isinstance(hosts, RequestError):
            return hosts
        targets = [f"[{each}]" if ":" in each else each for each in interleave_families(hosts)[:MAX_ADDRESSES]]
        with self._pool.extra_sockets(len(targets) - 1) as together:
            tunnel = await (self._first if together and len(targets) > 1 else self._in_turn)(targets, wait)
        if isinstance(tunnel, TunnelRejection):
            return tunnel
        if tunnel.transport.is_closing():
            return TunnelRejection(tunnel.status)
        return await self._connect_through(tunnel, wait)

    async def _in_turn(self, targets: Sequence[str], wait: CpuWait) -> Tunnel | TunnelRejection:
        """Return the first tunnel that opens, with one socket at a time: an unresponsive address costs a second."""
        for target in targets[:-1]:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SEQUENTIAL_TIMEOUT_S):
                    if isinstance(tunnel := await self._tunnel(target, wait), Tunnel):
                        return tunnel
        return await self._tunnel(targets[-1], wait)

    async def _first(self, targets: Sequence[str], wait: CpuWait) -> Tunnel | TunnelRejection:
        """Return the first tunnel that opens, by Happy Eyeballs. The library races only its own sockets."""
        left, tries, first = list(targets), list[asyncio.Task[Tunnel | TunnelRejection]](), None
        try:
            while first is None and (left or not all(each.done() for each in tries)):
                if left:
                    tries.append(asyncio.create_task(self._tunnel(left.pop(0), wait)))
                running = [each for each in tries if not each.done()]
                await asyncio.wait(running, timeout=STAGGER_S if left else None, return_when=asyncio.FIRST_COMPLETED)
                first = next(filter(None, map(_opened, tries)), None)
        finally:
            for each in tries:
                each.cancel()
                if (tunnel := _opened(each)) and tunnel is not first:
                    tunnel.transport.abort()
        # If any try has raised, its address might have answered.
        return first or [each.result() for each in tries][-1]

    async def _tunnel(self, target: str, wait: CpuWait) -> Tunnel | TunnelRejection:
        tunnel = await self._reach(wait)
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(tunnel.transport.abort)
            if await tunnel.open(f"{target}:{effective_port(self._url)}", proxy_auth_header(self._via)):
                if tunnel.is_overloaded:
                    raise ProxyDownError(f"it answers CONNECT with status {tunnel.status}", is_overloaded=True)
                return TunnelRejection(tunnel.status, tunnel.requires_auth)
            cleanup.pop_all()
        return tunnel

    async def _reach(self, wait: CpuWait) -> Tunnel:
        """Connect to the proxy. No tenant's input affects that, so a failure is the proxy's without a test."""
        step = "its name does not resolve"
        try:
            addresses = await self._access.resolver.resolve(host(self._via))
            step = "it accepts no connection"
            sock = await self._open_socket(addresses, effective_port(self._via))
            step = "the TLS handshake with it failed"
            return await self._attach(Tunnel(), sock, self._via, wait)
        except OSError as error:
            raise_if_exhausted(error)
            raise ProxyDownError(f"{step}: {describe_error(error)}") from None


def _opened(attempt: asyncio.Task[Tunnel | TunnelRejection]) -> Tunnel | None:
    if not attempt.done() or attempt.cancelled() or attempt.exception():
        return None
    return result if isinstance(result := attempt.result(), Tunnel) else None
