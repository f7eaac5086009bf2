"""Opens connections: resolves the host name, connects to an address that the egress policy allows, and starts TLS."""

import asyncio
import contextlib
import functools
import itertools
import random
import socket
import ssl
from collections.abc import Sequence
from typing import cast

import aiohappyeyeballs
import httpx

from relay.http.connections.connection import Connection, describe_error
from relay.http.connections.pool import Pool
from relay.http.connections.resolver import Resolver
from relay.http.connections.response_parser import MAX_BODY_BYTES, ResponseReader
from relay.http.connections.tunnel import Tunnel, proxy_auth_header
from relay.http.resources.cpu_wait import CpuWait
from relay.http.resources.exhaustion import raise_if_exhausted, raise_if_no_port, require_descriptor
from relay.http.tls.handshakes import HandshakeScheduler
from relay.http.tls.protocol import TlsProtocol
from relay.http.tls.sessions import Peer
from relay.identity.ca_certificates import missing_ca_error
from relay.model.delivery import ErrorClass, RequestError
from relay.model.error_codes import format_unresolved, format_untrusted
from relay.rules.access import egress

STAGGER_S = 0.25  # Happy Eyeballs delay before trying the next address in parallel (RFC 8305, section 8)
# Tenants also see this message, so it does not mention files or environment variables.
_NO_CA_MESSAGE = "the relay's own machine has no certificate authorities; `relay check` there says why"
SEQUENTIAL_TIMEOUT_S = 1.0  # timeout per address when there are too few spare sockets to try them in parallel

_PORTS = {"http": 80, "https": 443}
# Cached because both functions parse IP addresses in pure Python, and run for every new connection.
_canonical_host = functools.lru_cache(maxsize=256)(egress.canonical_host)
_address_error = functools.lru_cache(maxsize=256)(egress.address_error)


class Dialer:
    """Opens connections to the host of one URL, directly or through a proxy, subject to an egress policy.

    With a proxy, the policy applies to the proxy's address, because the relay connects only to the proxy. `context` is
    used for TLS with both the host and the proxy, and is None if neither uses TLS. `body_bytes` limits how much of a
    response body is kept.
    """

    def __init__(
        self,
        url: httpx.URL,
        proxy: httpx.URL | None,
        *,
        context: ssl.SSLContext | None,
        policy: str | tuple[str, ...],
        resolver: Resolver,
        pool: Pool,
        handshakes: HandshakeScheduler,
        body_bytes: int = MAX_BODY_BYTES,
        reader: type[ResponseReader] = ResponseReader,
    ) -> None:
        #: Whether a new connection needs a TLS handshake, with the host or with the proxy.
        self.secure = uses_tls(url, proxy)
        self._url = url
        self._proxy = proxy
        self._context = context
        self._policy = policy
        self._resolver = resolver
        self._pool = pool
        self._handshakes = handshakes
        self._body_bytes = body_bytes
        self._reader = reader

    @property
    def resumable_sessions(self) -> int:
        """The number of cached TLS sessions that a new connection would try to resume, for the host and the proxy."""
        peers = (self._peer(url) for url in (self._url, self._proxy) if url is not None and url.scheme == "https")
        return sum(self._handshakes.sessions.get(peer) is not None for peer in peers)

    async def connect(self, wait: CpuWait) -> Connection | RequestError:
        """Returns a new connection that is ready for a request, or a `RequestError` that names the failed step.

        Raises ShortageError if this process runs out of a resource.
        """
        peer = self._proxy or self._url
        allowed = await self._allowed_addresses(peer)
        if isinstance(allowed, RequestError):
            return allowed
        needs_tunnel = self._proxy is not None and self._url.scheme == "https"
        protocol = Tunnel() if needs_tunnel else Connection(self._body_bytes, self._reader)
        try:
            tls = await self._open_socket(protocol, allowed, peer, wait)
        except OSError as error:
            return RequestError(ErrorClass.CONNECT, f"cannot connect to {authority(peer)}: {describe_error(error)}")
        try:
            if tls is not None:
                await tls.wait_for_handshake()
            return await self._connect_via_proxy(protocol, peer, wait) if isinstance(protocol, Tunnel) else protocol
        except OSError as error:
            return _connection_error(error, authority(peer), self._context)

    async def _allowed_addresses(self, peer: httpx.URL) -> Sequence[str] | RequestError:
        """Resolves the host of `peer`, and returns the addresses that the egress policy allows, or an error if none."""
        try:
            addresses = await self._resolver.resolve(host(peer))
        except OSError as error:
            return RequestError(ErrorClass.DNS, format_unresolved(host(peer), describe_error(error)))
        rejections = [_address_error(address, self._policy) for address in addresses]
        allowed = [address for address, rejection in zip(addresses, rejections, strict=True) if rejection is None]
        return allowed or RequestError(
            ErrorClass.EGRESS, f"connection to {authority(peer)} not allowed: {rejections[-1]}"
        )

    async def _open_socket(
        self, protocol: asyncio.Protocol, addresses: Sequence[str], peer: httpx.URL, wait: CpuWait
    ) -> TlsProtocol | None:
        """Connects `protocol` to one of the addresses of `peer`. Raises OSError or ShortageError.

        For an https URL, returns the TLS layer below `protocol`. The caller must then wait for its handshake.
        """
        tls = TlsProtocol(protocol, self._peer(peer), self._handshakes, wait) if peer.scheme == "https" else None
        try:
            await self._create_connection(tls or protocol, addresses, effective_port(peer))
        except BaseException:  # the event loop closes the socket, but the handshake may already have started
            if tls is not None:
                tls.abandon_handshake()
            raise
        return tls

    async def _create_connection(self, protocol: asyncio.Protocol, addresses: Sequence[str], port: int) -> None:
        try:
            if len(addresses) == 1:
                # uvloop needs less CPU time to open its own socket than to connect and adopt a Python socket.
                await _loop().create_connection(lambda: protocol, addresses[0], port)
                return
            with self._pool.extra_sockets(len(addresses) - 1) as in_parallel:
                sock = await (_connect if in_parallel else _connect_sequentially)(addresses, port)
            await _loop().create_connection(lambda: protocol, sock=sock)
        except OSError as error:
            raise_if_exhausted(error)
            raise_if_no_port(error, addresses, port)
            raise

    async def _connect_via_proxy(self, tunnel: Tunnel, proxy: httpx.URL, wait: CpuWait) -> Connection | RequestError:
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(tunnel.transport.abort)
            if rejection := await tunnel.open(authority(self._url), proxy_auth_header(proxy)):
                return RequestError(ErrorClass.CONNECT, rejection)
            cleanup.pop_all()
        return await self._connect_through(tunnel, wait)

    async def _connect_through(self, tunnel: Tunnel, wait: CpuWait) -> Connection | RequestError:
        """Returns a connection through an open tunnel, with TLS if the URL is https. A failure closes the tunnel."""
        connection = Connection(self._body_bytes, self._reader)
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(tunnel.transport.abort)
            secure = self._url.scheme == "https"
            protocol = TlsProtocol(connection, self._peer(self._url), self._handshakes, wait) if secure else connection
            tunnel.transport.set_protocol(protocol)
            protocol.connection_made(tunnel.transport)
            try:
                if isinstance(protocol, TlsProtocol):
                    await protocol.wait_for_handshake()
            except OSError as error:
                return _connection_error(error, authority(self._url), self._context)
            cleanup.pop_all()
            return connection

    def _peer(self, url: httpx.URL) -> Peer:
        context = cast("ssl.SSLContext", self._context)  # never None for an https URL
        return Peer(context, host(url).rstrip("."), effective_port(url))


def uses_tls(url: httpx.URL, proxy: httpx.URL | None) -> bool:
    """Returns whether a connection needs TLS, with the host or with the proxy."""
    return url.scheme == "https" or (proxy is not None and proxy.scheme == "https")


def host(url: httpx.URL) -> str:
    """Returns the host for DNS lookup and certificate verification: an ASCII name, or an address without brackets."""
    return _canonical_host(url.raw_host.decode("ascii"))


def effective_port(url: httpx.URL) -> int:
    """Returns the port, or the default one if the URL has none."""
    return url.port or _PORTS[url.scheme]


def authority(url: httpx.URL) -> str:
    """Returns HOST:PORT, with the default port if the URL has none."""
    name = url.netloc.decode("ascii")
    return name if url.port is not None else f"{name}:{_PORTS[url.scheme]}"


async def _connect(addresses: Sequence[str], port: int) -> socket.socket:
    """Tries the addresses in parallel, staggered by `STAGGER_S` (Happy Eyeballs), and returns the first to connect.

    aiohappyeyeballs alternates between IPv6 and IPv4, starting with the family of `addresses[0]`. The order within a
    family is random, to spread connections across a host's addresses.
    """
    candidates = [
        (socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, port))
        for address in random.sample(addresses, len(addresses))
    ]
    candidates.sort(key=lambda candidate: candidate[0] == socket.AF_INET6, reverse=":" in addresses[0])
    return await aiohappyeyeballs.start_connection(candidates, happy_eyeballs_delay=STAGGER_S)


def interleave_families(addresses: Sequence[str]) -> list[str]:
    """Shuffles the addresses and alternates between IPv6 and IPv4, starting with the family of `addresses[0]`."""
    shuffled = random.sample(addresses, len(addresses))
    ipv6, ipv4 = (
        [address for address in shuffled if ":" in address],
        [address for address in shuffled if ":" not in address],
    )
    families = (ipv6, ipv4) if ":" in addresses[0] else (ipv4, ipv6)
    return list(filter(None, itertools.chain.from_iterable(itertools.zip_longest(*families))))


async def _connect_sequentially(addresses: Sequence[str], port: int) -> socket.socket:
    """Tries the addresses one at a time until one connects. All but the last time out after `SEQUENTIAL_TIMEOUT_S`."""
    *others, last = interleave_families(addresses)
    for address in others:
        try:
            async with asyncio.timeout(SEQUENTIAL_TIMEOUT_S):
                return await _connect([address], port)
        except OSError as error:
            raise_if_exhausted(error)
            raise_if_no_port(error, [address], port)
    return await _connect([last], port)


def _connection_error(error: OSError, peer: str, context: ssl.SSLContext | None) -> RequestError:
    raise_if_exhausted(error)
    match error:
        case ssl.SSLCertVerificationError():
            require_descriptor()
            has_no_ca = context is not None and not context.cert_store_stats()["x509"] and missing_ca_error()
            return RequestError(
                ErrorClass.TLS, format_untrusted(peer, _NO_CA_MESSAGE if has_no_ca else describe_error(error))
            )
        case ssl.SSLError():
            return RequestError(ErrorClass.TLS, f"TLS handshake with {peer} failed: {describe_error(error)}")
        case ConnectionResetError() | ConnectionAbortedError():
            return RequestError(ErrorClass.TLS, f"{peer} closed the connection during the TLS handshake")
    return RequestError(ErrorClass.CONNECT, f"cannot connect to {peer}: {describe_error(error)}")


def _loop() -> asyncio.AbstractEventLoop:
    return asyncio.get_running_loop()
