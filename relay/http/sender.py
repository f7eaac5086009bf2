"""Sends one request for each delivery attempt, and returns the response or what went wrong."""

import asyncio
import contextlib
import math
import ssl
from collections.abc import Awaitable, Iterable
from dataclasses import dataclass
from types import TracebackType
from typing import Self

import httpx

from relay.errors import ConfigError, ShortageError
from relay.http.auth.authentication import Authenticators
from relay.http.auth.authenticator import Authenticator, Headers, Request
from relay.http.connections.dial import Dialer, uses_tls
from relay.http.connections.full_reader import FullBodyReader
from relay.http.connections.pool import Pool
from relay.http.connections.resolver import Resolver
from relay.http.connections.response_parser import MAX_BODY_BYTES, MAX_READ_BYTES, ResponseReader
from relay.http.httpx_transport import ClientTransport
from relay.http.resources.cpu_wait import CpuWait
from relay.http.resources.exhaustion import raise_if_exhausted, require_descriptor
from relay.http.tls.handshakes import HandshakeScheduler
from relay.http.tls_context import describe_tls_error, tls_context
from relay.http.transport import Transport, request_preamble
from relay.model.delivery import ErrorClass, RequestError, RequestResult
from relay.model.destination import Destination, HttpxAuth, RequestTemplate, Tls
from relay.model.error_codes import format_timeout
from relay.rules.connection_budget import MAX_CONNECTIONS
from relay.rules.requests.method_and_path import DEFAULT_TEMPLATE, append_path

_Login = tuple[str, str, HttpxAuth]
Route = tuple[str, Tls, str | None, str | tuple[str, ...], float, _Login | None, bool]


@dataclass(frozen=True, slots=True)
class PreparedDestination:
    """What all attempts of a destination have in common. `head` has the request line, Host and proxy credentials."""

    destination: Destination
    transport: Transport
    head: str
    authenticator: Authenticator | None = None
    origin: str = ""

    def head_for(self, form: RequestTemplate) -> str:
        """Returns `head` with another method and path. No URL is parsed, since a parser may change the path."""
        _, target, rest = self.head.split(" ", 2)
        return f"{form.method} {append_path(target, form.path)} {rest}"

    def post(
        self, opened: str, headers: Headers, body: bytes, until_s: float, wait: CpuWait, expires_s: float
    ) -> Awaitable[RequestResult]:
        """Serialises the request whose first lines are `opened`, and sends it."""
        lines = "".join([f"{name}: {value}\r\n" for name, value in headers])
        head = f"{opened}{lines}Content-Length: {len(body)}\r\n\r\n".encode("ascii")
        timeout_s = self.destination.connect_timeout_s
        return self.transport.post(
            head, body, connect_timeout_s=timeout_s, until_s=until_s, wait=wait, expires_s=expires_s
        )

    def post_with_auth(
        self,
        authenticator: Authenticator,
        opened: str,
        headers: Headers,
        body: bytes,
        until_s: float,
        wait: CpuWait,
        expires_s: float,
    ) -> Awaitable[RequestResult]:
        """Like `post`, but the authenticator sees and completes the request first."""
        method, written, rest = opened.split(" ", 2)
        # A request to a proxy has the origin in its first line.
        before = "" if written.startswith("/") else self.origin

        def post(target: str, complete: Headers) -> Awaitable[RequestResult]:
            return self.post(f"{method} {before}{target} {rest}", complete, body, until_s, wait, expires_s)

        request = Request(method, self.origin, written.removeprefix(before), headers, body)
        return authenticator.send(request, post, until_s, wait)


class Sender:
    """Sends requests for all destinations of a replica; an async context manager for one event loop.

    It has at most `budget` connections, if the caller runs at most as many `send` calls at a time. Destinations share
    connections if their scheme, host, port, TLS files, proxy, egress policy and maximum connection age are equal, they
    have no `httpx.auth`, and all or none use `success_when`. TLS files are read at first use. When a file changes, its
    destination has a different `Tls` and gets new connections.
    """

    def __init__(self, budget: int = MAX_CONNECTIONS) -> None:
        #: The counts of its connections. Other threads may read them.
        self.pool = Pool(budget)
        self.handshakes = HandshakeScheduler(sessions=budget)
        self.authenticators = Authenticators(self.client_transport)
        self._resolver = Resolver(budget)
        self._contexts: dict[Tls, ssl.SSLContext] = {}
        self._transports: dict[Route, Transport] = {}
        self._prepared: dict[str, PreparedDestination] = {}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.configure([])

    def load_tls_files(self, destinations: Iterable[Destination]) -> None:
        """Reads the TLS files of these destinations unless they were read before. May be called from any thread.

        Raises ConfigError with one line for each destination whose files cannot be used.
        """
        faults = []
        for destination in destinations:
            tls = destination.tls
            try:
                if tls.contents and tls not in self._contexts:
                    self._contexts[tls] = tls_context(tls)
            except OSError as error:
                faults.append(f"destinations.{destination.name}.tls: {_unusable(tls, error).detail}")
        if faults:
            raise ConfigError("\n".join(faults))

    def configure(self, destinations: Iterable[Destination]) -> None:
        """Keeps the connections of these destinations; closes all others, once their requests have ended."""
        destinations = list(destinations)
        routes, known = set(), set()
        for destination in destinations:
            known.add(destination.tls)
            with contextlib.suppress(httpx.InvalidURL):
                routes.add(_route(destination, httpx.URL(destination.url)))
        self._prepared.clear()
        if unused := {context for tls, context in self._contexts.items() if tls not in known}:
            self.handshakes.sessions.forget(unused)
        self._contexts = {tls: context for tls, context in self._contexts.items() if tls in known}
        for route in self._transports.keys() - routes:
            self._transports.pop(route).close()
        self.authenticators.configure(destinations)

    def client_transport(self, destination: Destination) -> ClientTransport:
        """Returns a transport for httpx whose requests are subject to the same rules as deliveries. Raises OSError."""
        context = self._context(destination.tls)
        return ClientTransport(
            destination, context=context, resolver=self._resolver, pool=self.pool, handshakes=self.handshakes
        )

    async def send(
        self,
        destination: Destination,
        headers: list[tuple[str, str]],
        body: bytes,
        expires_s: float = math.inf,
        wait: CpuWait | None = None,
        form: RequestTemplate = DEFAULT_TEMPLATE,
    ) -> RequestResult:
        """Sends `body`, byte for byte, with `headers` (ASCII), `Host` and `Content-Length`; follows no redirects.

        `form` has the method, and the path with the job's values in it.

        Returns an `Answer` when the response headers are complete and the body has ended, was cut off, or has reached
        its limit or the deadline. Returns a `RequestError` if the network, the receiver or a policy prevented that. The
        deadline is `destination.deadline_s` seconds and covers everything from DNS to the last byte read, except for
        the time that the request waits for this process's CPU. `wait` counts and limits that time.

        Raises ShortageError if this process lacks a resource, ExpiredError if the request could not be written before
        `expires_s` (monotonic), and UnsentError if the replica stops first. Any other exception is a bug in the
        relay, except for CancelledError, after which the connection is closed.
        """
        until_s = asyncio.get_running_loop().time() + destination.deadline_s
        try:
            prepared = self._prepared_for(destination)
        except httpx.InvalidURL:
            return RequestError(ErrorClass.EGRESS, "the host in the URL is not a canonical address")
        except ConfigError as error:
            return RequestError(ErrorClass.TOKEN, f"httpx.auth: {error}")
        except OSError as error:
            raise_if_exhausted(error)
            return _unusable(destination.tls, error)
        opened = prepared.head if form is DEFAULT_TEMPLATE else prepared.head_for(form)
        wait = wait or CpuWait(destination)
        try:
            if prepared.authenticator is None:
                return await prepared.post(opened, headers, body, until_s, wait, expires_s)
            return await prepared.post_with_auth(
                prepared.authenticator, opened, headers, body, until_s, wait, expires_s
            )
        except TimeoutError as phase:
            return RequestError(ErrorClass.DEADLINE, format_timeout(destination.deadline_s, str(phase)))
        except ShortageError as lack:
            if lack.resource in {"file descriptors", "memory"}:
                self.pool.close_idle()
            raise

    def _prepared_for(self, destination: Destination) -> PreparedDestination:
        prepared = self._prepared.get(destination.name)
        if prepared is None or prepared.destination is not destination:
            prepared = self._prepared[destination.name] = self._prepare(destination)
        return prepared

    def _prepare(self, destination: Destination) -> PreparedDestination:
        url = httpx.URL(destination.url)
        proxy = None if destination.proxy is None else httpx.URL(destination.proxy)
        transport, opened = self._transport(destination, url, proxy), request_preamble("POST", url, proxy)
        return PreparedDestination(
            destination, transport, opened, self.authenticators.for_destination(destination), _origin(url)
        )

    def _transport(self, destination: Destination, url: httpx.URL, proxy: httpx.URL | None) -> Transport:
        route = _route(destination, url)
        if route not in self._transports:
            dialler = self._create_dialer(destination, url, proxy)
            self._transports[route] = Transport(dialler, self.pool, self.handshakes, destination.connection_max_age_s)
        return self._transports[route]

    def _create_dialer(self, destination: Destination, url: httpx.URL, proxy: httpx.URL | None) -> Dialer:
        return Dialer(
            url,
            proxy,
            context=self._context(destination.tls) if uses_tls(url, proxy) else None,
            policy=destination.egress,
            resolver=self._resolver,
            pool=self.pool,
            handshakes=self.handshakes,
            body_bytes=MAX_READ_BYTES if _login(destination) else MAX_BODY_BYTES,  # a flow may parse the response
            reader=FullBodyReader if destination.checks_responses else ResponseReader,
        )

    async def preload_tls_context(self, tls: Tls) -> None:
        """Read the certificate authorities in a thread, so that the first request does not stall the event loop.

        A fault is left to that request, which reports it.
        """
        with contextlib.suppress(OSError, ShortageError):
            await asyncio.to_thread(self._context, tls)

    def _context(self, tls: Tls) -> ssl.SSLContext:
        if tls not in self._contexts:
            # Without a descriptor, OpenSSL silently loads none of the system's authorities, and the context is kept.
            require_descriptor()
            self._contexts[tls] = tls_context(tls)
        return self._contexts[tls]


def _origin(url: httpx.URL) -> str:
    return f"{url.scheme}://{url.netloc.decode('ascii')}"


def _route(destination: Destination, url: httpx.URL) -> Route:
    return route_key(destination, _origin(url))


def route_key(destination: Destination, origin: str) -> Route:
    """Return what destinations that share connections have in common."""
    max_age_s, checks = destination.connection_max_age_s, destination.checks_responses
    return origin, destination.tls, destination.proxy, destination.egress, max_age_s, _login(destination), checks


def _login(destination: Destination) -> _Login | None:
    """Return what identifies the destination's `httpx.Auth`. A receiver may bind its login to the connection."""
    auth = destination.auth
    return (destination.name, destination.url, auth) if isinstance(auth, HttpxAuth) and auth.factory else None


def _unusable(tls: Tls, error: OSError) -> RequestError:
    return RequestError(ErrorClass.TLS, describe_tls_error(tls, error))
