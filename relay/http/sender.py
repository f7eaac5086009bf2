"""Sends the HTTP request of a delivery attempt, and returns the response or the error."""

import asyncio
import contextlib
import ssl
import weakref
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
from relay.http.resources.body import Body
from relay.http.resources.cpu_wait import CpuWait
from relay.http.resources.exhaustion import raise_if_exhausted, require_descriptor
from relay.http.resources.send_guard import SendGuard
from relay.http.tls.handshakes import HandshakeScheduler
from relay.http.tls_context import describe_tls_error, tls_context
from relay.http.transport import Transport, request_preamble
from relay.model.delivery import ErrorClass, RequestError, RequestResult
from relay.model.destination import Destination, HttpxAuth, RequestTemplate, Tls
from relay.model.error_codes import format_timeout
from relay.rules.connection_budget import MAX_CONNECTIONS
from relay.rules.requests.method_and_path import DEFAULT_TEMPLATE, append_path

_AuthKey = tuple[str, str, HttpxAuth]
Route = tuple[str, Tls, str | None, str | tuple[str, ...], float, _AuthKey | None, bool]


@dataclass(frozen=True, slots=True)
class PreparedDestination:
    """Per-destination state that is computed once and reused for every request.

    `head` contains the request line, the Host header and any proxy credentials.
    """

    destination: Destination
    transport: Transport
    head: str
    authenticator: Authenticator | None = None
    origin: str = ""

    def head_for(self, form: RequestTemplate) -> str:
        """Returns `head` with the template's method and path. Avoids URL parsing, which could normalize the path."""
        _, target, rest = self.head.split(" ", 2)
        return f"{form.method} {append_path(target, form.path)} {rest}"

    def post(
        self, preamble: str, headers: Headers, body: Body, until_s: float, wait: CpuWait, guard: SendGuard | None
    ) -> Awaitable[RequestResult]:
        """Serializes and sends a request. `preamble` is `head` or the result of `head_for`."""
        lines = "".join([f"{name}: {value}\r\n" for name, value in headers])
        head = f"{preamble}{lines}Content-Length: {len(body)}\r\n\r\n".encode("ascii")
        timeout_s = self.destination.connect_timeout_s
        return self.transport.post(head, body, connect_timeout_s=timeout_s, until_s=until_s, wait=wait, guard=guard)

    def post_with_auth(
        self,
        authenticator: Authenticator,
        preamble: str,
        headers: Headers,
        body: Body,
        until_s: float,
        wait: CpuWait,
        guard: SendGuard | None,
    ) -> Awaitable[RequestResult]:
        """Like `post`, but passes the request through `authenticator`, which adds the credentials."""
        method, request_target, rest = preamble.split(" ", 2)
        # A plain HTTP request through a proxy has an absolute URL in its request line.
        prefix = "" if request_target.startswith("/") else self.origin

        def post(target: str, all_headers: Headers) -> Awaitable[RequestResult]:
            return self.post(f"{method} {prefix}{target} {rest}", all_headers, body, until_s, wait, guard)

        request = Request(method, self.origin, request_target.removeprefix(prefix), headers, body)
        return authenticator.send(request, post, until_s, wait)


class Sender:
    """The HTTP client for all destinations of a replica. Use it as an async context manager, in a single event loop.

    It keeps at most `budget` connections, provided that the caller runs at most `budget` concurrent `send` calls.

    Destinations share connections if they have the same scheme, host, port, TLS files, proxy, egress policy and maximum
    connection age. They must also agree on whether they use `success_when`, and must not use `httpx.auth`.

    TLS files are read at first use. When a file changes, its destination has a different `Tls` value and gets new
    connections. CA certificates that are not covered by `Tls` are updated with `reload_ca_certificates`.
    """

    def __init__(self, budget: int = MAX_CONNECTIONS) -> None:
        #: Tracks the busy and idle connections. Other threads may read its counts.
        self.pool = Pool(budget)
        self.handshakes = HandshakeScheduler(sessions=budget)
        self.authenticators = Authenticators(self.client_transport)
        self._resolver = Resolver(budget)
        self._contexts: dict[Tls, ssl.SSLContext] = {}
        self._transports: dict[Route, Transport] = {}
        self._prepared: dict[str, PreparedDestination] = {}
        self._client_transports = weakref.WeakKeyDictionary[ClientTransport, Tls]()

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
        errors = []
        for destination in destinations:
            tls = destination.tls
            try:
                if tls.contents and tls not in self._contexts:
                    self._contexts[tls] = tls_context(tls)
            except OSError as error:
                errors.append(f"destinations.{destination.name}.tls: {_tls_file_error(tls, error).detail}")
        if errors:
            raise ConfigError("\n".join(errors))

    def configure(self, destinations: Iterable[Destination]) -> None:
        """Releases the connections, TLS contexts and credentials that none of `destinations` uses.

        Busy connections are closed when their requests end.
        """
        destinations = list(destinations)
        routes, used_tls = set(), set()
        for destination in destinations:
            used_tls.add(destination.tls)
            with contextlib.suppress(httpx.InvalidURL):
                routes.add(_route(destination, httpx.URL(destination.url)))
        self._prepared.clear()
        if unused := {context for tls, context in self._contexts.items() if tls not in used_tls}:
            self.handshakes.sessions.forget(unused)
        self._contexts = {tls: context for tls, context in self._contexts.items() if tls in used_tls}
        for route in self._transports.keys() - routes:
            self._transports.pop(route).close()
        self.authenticators.configure(destinations)

    async def reload_ca_certificates(self, ca_file: str | None) -> None:
        """Rereads the CA certificates in `ca_file`, or the default ones if it is None.

        Later requests that depend on them use new connections and a full handshake, so that a removed CA is no longer
        trusted. Access tokens are kept. Raises ConfigError or ShortageError, and then changes nothing.
        """
        loaded = {}
        for tls in [tls for tls in self._contexts if tls.ca_file == ca_file]:
            require_descriptor()
            try:
                loaded[tls] = await asyncio.to_thread(tls_context, tls)
            except OSError as error:
                raise ConfigError(describe_tls_error(tls, error)) from None
        self.handshakes.sessions.forget({context for tls, context in self._contexts.items() if tls in loaded})
        self._contexts |= loaded
        self._prepared.clear()
        for route in [route for route in self._transports if route[1] in loaded]:
            self._transports.pop(route).close()
        for transport, tls in self._client_transports.items():
            if tls in loaded:
                transport.replace_context(loaded[tls])

    def client_transport(self, destination: Destination) -> ClientTransport:
        """Returns an httpx transport with the destination's egress, TLS and proxy settings. Raises OSError."""
        context = self._context(destination.tls)
        transport = ClientTransport(
            destination, context=context, resolver=self._resolver, pool=self.pool, handshakes=self.handshakes
        )
        self._client_transports[transport] = destination.tls
        return transport

    async def send(
        self,
        destination: Destination,
        headers: list[tuple[str, str]],
        body: Body,
        guard: SendGuard | None = None,
        wait: CpuWait | None = None,
        template: RequestTemplate = DEFAULT_TEMPLATE,
    ) -> RequestResult:
        """Sends `body` unmodified, with `headers` (ASCII), `Host` and `Content-Length`. Does not follow redirects.

        `template` supplies the HTTP method and the path, whose placeholders must already be filled in.

        Returns a `Response` once the headers are complete and the body has ended, was truncated, or has reached the
        size limit or the deadline. Returns a `RequestError` if the network, the receiver or a policy prevented a
        response. The deadline is `destination.deadline_s` seconds and covers everything from DNS to the last byte read.
        It excludes time spent waiting for local CPU time, which `wait` measures and limits.

        Raises ShortageError if this process runs out of a resource, and UnsentError if `guard` forbids writing the
        request or the replica shuts down first. Cancellation closes the connection. Any other exception is a bug in the
        relay.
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
            return _tls_file_error(destination.tls, error)
        preamble = prepared.head if template is DEFAULT_TEMPLATE else prepared.head_for(template)
        wait = wait or CpuWait(destination)
        try:
            if prepared.authenticator is None:
                return await prepared.post(preamble, headers, body, until_s, wait, guard)
            return await prepared.post_with_auth(prepared.authenticator, preamble, headers, body, until_s, wait, guard)
        except TimeoutError as phase:
            return RequestError(ErrorClass.DEADLINE, format_timeout(destination.deadline_s, str(phase)))
        except ShortageError as exhaustion:
            if exhaustion.resource in {"file descriptors", "memory"}:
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
        transport, preamble = self._transport(destination, url, proxy), request_preamble("POST", url, proxy)
        return PreparedDestination(
            destination, transport, preamble, self.authenticators.for_destination(destination), _origin(url)
        )

    def _transport(self, destination: Destination, url: httpx.URL, proxy: httpx.URL | None) -> Transport:
        route = _route(destination, url)
        if route not in self._transports:
            dialer = self._create_dialer(destination, url, proxy)
            self._transports[route] = Transport(dialer, self.pool, self.handshakes, destination.connection_max_age_s)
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
            # A custom `httpx.Auth` may parse the response, so more of the body is kept.
            body_bytes=MAX_READ_BYTES if _auth_key(destination) else MAX_BODY_BYTES,
            reader=FullBodyReader if destination.checks_responses else ResponseReader,
        )

    async def preload_tls_context(self, tls: Tls) -> None:
        """Loads the CA certificates in a thread, so that the first request does not block the event loop.

        Errors are ignored here, because the first request will run into them again and report them.
        """
        with contextlib.suppress(OSError, ShortageError):
            await asyncio.to_thread(self._context, tls)

    def _context(self, tls: Tls) -> ssl.SSLContext:
        if tls not in self._contexts:
            # If no file descriptor is free, OpenSSL silently loads no system CA certificates, and the broken context
            # would be cached.
            require_descriptor()
            self._contexts[tls] = tls_context(tls)
        return self._contexts[tls]


def _origin(url: httpx.URL) -> str:
    return f"{url.scheme}://{url.netloc.decode('ascii')}"


def _route(destination: Destination, url: httpx.URL) -> Route:
    return route_key(destination, _origin(url))


def route_key(destination: Destination, origin: str) -> Route:
    """Returns the key for connection reuse. Destinations with equal keys share connections."""
    max_age_s, checks_responses = destination.connection_max_age_s, destination.checks_responses
    return (
        origin,
        destination.tls,
        destination.proxy,
        destination.egress,
        max_age_s,
        _auth_key(destination),
        checks_responses,
    )


def _auth_key(destination: Destination) -> _AuthKey | None:
    """Returns the part of the route key that gives a destination with a custom `httpx.Auth` its own connections.

    Such connections are not shared, because a receiver may tie a login to the connection.
    """
    auth = destination.auth
    return (destination.name, destination.url, auth) if isinstance(auth, HttpxAuth) and auth.factory else None


def _tls_file_error(tls: Tls, error: OSError) -> RequestError:
    return RequestError(ErrorClass.TLS, describe_tls_error(tls, error))
