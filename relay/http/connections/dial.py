"""Opens connections: resolves the name, connects only to an address that the egress policy allows, and begins TLS."""

import asyncio
import contextlib
import functools
import itertools
import random
import socket
import ssl
from collections.abc import Sequence
from typing import TypeVar, cast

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

STAGGER_S = 0.25  # time after which the next address is tried as well (RFC 8305, section 8)
# Tenants read this too, so it names no file and no variable.
_NO_AUTHORITIES = "the relay's own machine has no certificate authorities; `relay check` there says why"
SEQUENTIAL_TIMEOUT_S = 1.0  # time after which the next address is tried instead, if there is no socket for both

_PORTS = {"http": 80, "https": 443}
# Both rules parse addresses in Python, and each new connection asks them again.
_canonical_host = functools.lru_cache(maxsize=256)(egress.canonical_host)
_refusal = functools.lru_cache(maxsize=256)(egress.address_error)
_Protocol = TypeVar("_Protocol", bound=asyncio.Protocol)


class Dialer:
    """Opens connections to the host of one URL, directly or through a proxy, under one egress policy.

    With a proxy, the policy applies to the proxy's address, since the relay connects only to that. `context` is for TLS
    with the host or the proxy, and None if neither uses TLS. `body_bytes` is how much of a response's body is kept.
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
        #: Whether a new connection needs a handshake.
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
        """How many sessions a new connection would offer, to the host and the proxy together."""
        peers = (self._peer(url) for url in (self._url, self._proxy) if url is not None and url.scheme == "https")
        return sum(self._handshakes.sessions.get(peer) is not None for peer in peers)

    async def connect(self, wait: CpuWait) -> Connection | RequestError:
        """Return a new connection that is ready for a request, or a fault that says which step failed.

        Raises ShortageError if the cause is in this process.
        """
        peer = self._proxy or self._url
        allowed = await self._allowed_addresses(peer)
        if isinstance(allowed, RequestError):
            return allowed
        try:
            sock = await self._open_socket(allowed, effective_port(peer))
        except OSError as error:
            return RequestError(ErrorClass.CONNECT, f"cannot connect to {authority(peer)}: {describe_error(error)}")
        try:
            if self._proxy is not None and self._url.scheme == "https":
                return await self._tunnelled(sock, self._proxy, wait)
            return await self._attach(Connection(self._body_bytes, self._reader), sock, peer, wait)
        except OSError as error:
            return _fault(error, authority(peer), self._context)

    async def _allowed_addresses(self, peer: httpx.URL) -> Sequence[str] | RequestError:
        """Return the addresses of a URL's host that the policy allows, if there are any."""
        try:
            addresses = await self._resolver.resolve(host(peer))
        except OSError as error:
            return RequestError(ErrorClass.DNS, format_unresolved(host(peer), describe_error(error)))
        refusals = [_refusal(address, self._policy) for address in addresses]
        allowed = [address for address, refusal in zip(addresses, refusals, strict=True) if refusal is None]
        return allowed or RequestError(
            ErrorClass.EGRESS, f"connection to {authority(peer)} not allowed: {refusals[-1]}"
        )

    async def _open_socket(self, addresses: Sequence[str], port: int) -> socket.socket:
        """Return a socket that is connected to one of the addresses. Raises OSError or ShortageError."""
        try:
            with self._pool.extra_sockets(len(addresses) - 1) as together:
                return await (_connect if together else _connect_in_turn)(addresses, port)
        except OSError as error:
            raise_if_exhausted(error)
            raise_if_no_port(error, addresses, port)
            raise

    async def _tunnelled(self, sock: socket.socket, proxy: httpx.URL, wait: CpuWait) -> Connection | RequestError:
        tunnel = await self._attach(Tunnel(), sock, proxy, wait)
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(tunnel.transport.abort)
            if refusal := await tunnel.open(authority(self._url), proxy_auth_header(proxy)):
                return RequestError(ErrorClass.CONNECT, refusal)
            cleanup.pop_all()
        return await self._connect_through(tunnel, wait)

    async def _connect_through(self, tunnel: Tunnel, wait: CpuWait) -> Connection | RequestError:
        """Return a connection through an open tunnel, with TLS if the URL is https. A failure closes the tunnel."""
        connection = Connection(self._body_bytes, self._reader)
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(tunnel.transport.abort)
            secure = self._url.scheme == "https"
            above = TlsProtocol(connection, self._peer(self._url), self._handshakes, wait) if secure else connection
            tunnel.transport.set_protocol(above)
            above.connection_made(tunnel.transport)
            try:
                if isinstance(above, TlsProtocol):
                    await above.wait_for_handshake()
            except OSError as error:
                return _fault(error, authority(self._url), self._context)
            cleanup.pop_all()
            return connection

    async def _attach(self, protocol: _Protocol, sock: socket.socket, peer: httpx.URL, wait: CpuWait) -> _Protocol:
        """Return `protocol`, connected through `sock`, with TLS if the peer's URL is https. Raises OSError."""
        if peer.scheme == "https":
            secured = TlsProtocol(protocol, self._peer(peer), self._handshakes, wait)
            await _loop().create_connection(lambda: secured, sock=sock)
            await secured.wait_for_handshake()
        else:
            await _loop().create_connection(lambda: protocol, sock=sock)
        return protocol

    def _peer(self, url: httpx.URL) -> Peer:
        context = cast("ssl.SSLContext", self._context)  # never None for an https URL
        return Peer(context, host(url).rstrip("."), effective_port(url))


def uses_tls(url: httpx.URL, proxy: httpx.URL | None) -> bool:
    """Return whether a connection needs TLS, with the host or with the proxy."""
    return url.scheme == "https" or (proxy is not None and proxy.scheme == "https")


def host(url: httpx.URL) -> str:
    """Return the host to resolve and to verify: a name in ASCII, or an address without brackets."""
    return _canonical_host(url.raw_host.decode("ascii"))


def effective_port(url: httpx.URL) -> int:
    """Return the port, or the default one if the URL has none."""
    return url.port or _PORTS[url.scheme]


def authority(url: httpx.URL) -> str:
    """Return HOST:PORT, with the default port if the URL has none."""
    name = url.netloc.decode("ascii")
    return name if url.port is not None else f"{name}:{_PORTS[url.scheme]}"


async def _connect(addresses: Sequence[str], port: int) -> socket.socket:
    """Return the first socket that connects, by Happy Eyeballs: an unresponsive address costs a quarter of a second.

    The library alternates between IPv6 and IPv4 and begins with the family that comes first. That is the family of the
    best address; within a family the order is random, so that connections spread over the addresses of a name.
    """
    candidates = [
        (socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, port))
        for address in random.sample(addresses, len(addresses))
    ]
    candidates.sort(key=lambda candidate: candidate[0] == socket.AF_INET6, reverse=":" in addresses[0])
    return await aiohappyeyeballs.start_connection(candidates, happy_eyeballs_delay=STAGGER_S)


def interleave_families(addresses: Sequence[str]) -> list[str]:
    """Return the addresses in the order in which `_connect` tries them."""
    shuffled = random.sample(addresses, len(addresses))
    six, four = [each for each in shuffled if ":" in each], [each for each in shuffled if ":" not in each]
    families = (six, four) if ":" in addresses[0] else (four, six)
    return list(filter(None, itertools.chain.from_iterable(itertools.zip_longest(*families))))


async def _connect_in_turn(addresses: Sequence[str], port: int) -> socket.socket:
    """Return the first socket that connects, with only one open at a time: an unresponsive address costs a second."""
    *others, last = interleave_families(addresses)
    for address in others:
        try:
            async with asyncio.timeout(SEQUENTIAL_TIMEOUT_S):
                return await _connect([address], port)
        except OSError as error:
            raise_if_exhausted(error)
            raise_if_no_port(error, [address], port)
    return await _connect([last], port)


def _fault(error: OSError, peer: str, context: ssl.SSLContext | None) -> RequestError:
    raise_if_exhausted(error)
    match error:
        case ssl.SSLCertVerificationError():
            require_descriptor()
            trusts_nobody = context is not None and not context.cert_store_stats()["x509"] and missing_ca_error()
            return RequestError(
                ErrorClass.TLS, format_untrusted(peer, _NO_AUTHORITIES if trusts_nobody else describe_error(error))
            )
        case ssl.SSLError():
            return RequestError(ErrorClass.TLS, f"TLS handshake with {peer} failed: {describe_error(error)}")
        case ConnectionResetError() | ConnectionAbortedError():
            return RequestError(ErrorClass.TLS, f"{peer} closed the connection during the TLS handshake")
    return RequestError(ErrorClass.CONNECT, f"cannot connect to {peer}: {describe_error(error)}")


def _loop() -> asyncio.AbstractEventLoop:
    return asyncio.get_running_loop()
