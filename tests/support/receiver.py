"""A test receiver on a real socket. Tests control its responses at the HTTP level or byte by byte."""

import asyncio
import contextlib
import select
import socket
import ssl
import struct
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from dataclasses import KW_ONLY, dataclass, field
from types import TracebackType
from typing import Self

from aiohttp import web

from relay.model.destination import Destination

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
OVERSIZED_BYTES = 2**24  # larger than all socket buffers between the sender and a receiver that does not read
HEADERS = [("Content-Type", "application/json"), ("User-Agent", "outbox-relay/test")]


@dataclass
class Arrival:
    """One received request. Times are in monotonic seconds. `ended` and `status` are None until the response.

    `target` is the raw path and query. `awaited` is the last time at which another request of the same lane arrived
    while the sender was still waiting for this response.
    """

    path: str
    headers: Mapping[str, str]
    body: bytes
    started: float
    ended: float | None = None
    status: int | None = None
    target: str = ""
    method: str = "POST"
    awaited: float | None = None
    transport: asyncio.Transport | None = field(default=None, compare=False, repr=False)

    def is_abandoned(self) -> bool:
        """Whether the sender has closed the connection, according to the kernel. Only Linux reports this.

        The event loop's view is unreliable: it needs more iterations to report a closed connection than a new request,
        especially over TLS. After a stall of a few milliseconds, it reports the two events in the wrong order.
        """
        if self.transport is None or self.transport.is_closing():
            return True
        if (descriptor := self.transport.get_extra_info("socket").fileno()) < 0:
            return True
        ends = select.poll()
        ends.register(descriptor, getattr(select, "POLLRDHUP", 0))
        return bool(ends.poll(0))

    @property
    def sequence(self) -> int:
        """The job's position, from `Relay-Sequence`. It is the id unless the job has moved."""
        return int(self.headers["Relay-Sequence"])

    @property
    def key(self) -> str:
        """The idempotency key."""
        return self.headers["Idempotency-Key"]


Responder = Callable[[Arrival], Awaitable[web.StreamResponse]]


async def accept(_arrival: Arrival) -> web.StreamResponse:
    """Responds with 204. This is the default responder."""
    return web.Response(status=204)


def status(number: int, **headers: str) -> Responder:
    """Returns a responder with a fixed status and headers. `Retry_After="5"` becomes `Retry-After: 5`."""

    async def respond(_arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=number, headers={name.replace("_", "-"): text for name, text in headers.items()})

    return respond


class Connection:
    """One accepted connection. `lost` is set when the sender has closed it."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, number: int) -> None:
        self.reader = reader
        self.writer = writer
        self.number = number
        self.lost = asyncio.Event()
        self.read = 0  # bytes read by `until_lost`

    async def head(self) -> bytes:
        return await self.reader.readuntil(b"\r\n\r\n")

    async def request(self) -> tuple[bytes, bytes]:
        head = await self.head()
        length = int(head.lower().partition(b"content-length:")[2].split(b"\r\n")[0])
        return head, await self.reader.readexactly(length)

    async def write(self, data: bytes) -> None:
        self.writer.write(data)
        await self.writer.drain()

    async def until_lost(self) -> None:
        """Reads until the sender closes or resets the connection."""
        with contextlib.suppress(OSError):
            while chunk := await self.reader.read(65_536):
                self.read += len(chunk)
        self.lost.set()

    def reset(self) -> None:
        """Aborts the connection with a TCP reset."""
        sock = self.writer.get_extra_info("socket")
        with contextlib.suppress(OSError):  # macOS fails if the sender has already reset the connection
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.writer.transport.abort()


Handler = Callable[[Connection], Awaitable[None]]


def respond_with(*segments: bytes) -> Handler:
    """Returns a handler that reads one request, writes the segments and closes the connection."""

    async def handler(connection: Connection) -> None:
        await connection.request()
        for segment in segments:
            await connection.write(segment)
            await asyncio.sleep(0.01)  # otherwise the kernel coalesces the segments

    return handler


async def keep_responding(connection: Connection) -> None:
    """Responds with 200 to every request until the connection closes."""
    while True:
        await connection.request()
        await connection.write(OK)


@dataclass
class Receiver:
    """An HTTP server on `host`, used as an async context manager. A test may replace `responder` at any time.

    With a `handler`, the server does not parse requests or record `arrivals`. It runs the handler for each connection,
    and closes the connection when the handler returns. A `listener` socket replaces `host` and `port`, and is closed on
    exit. With `cancels`, a running `responder` is canceled when the sender closes the connection.
    """

    responder: Responder = accept
    port: int = 0
    host: str = "127.0.0.1"
    arrivals: list[Arrival] = field(default_factory=list)
    _: KW_ONLY
    handler: Handler | None = None
    tls: ssl.SSLContext | None = None
    listener: socket.socket | None = None
    cancels: bool = False
    connections: list[Connection] = field(default_factory=list)
    _open: dict[tuple[str, str], list[Arrival]] = field(default_factory=dict, repr=False)
    _changed: asyncio.Condition = field(default_factory=asyncio.Condition, repr=False)
    _tasks: set[asyncio.Task[None]] = field(default_factory=set, repr=False)
    _stack: contextlib.AsyncExitStack = field(default_factory=contextlib.AsyncExitStack, repr=False)

    def url(self, path: str = "/hook") -> str:
        """Returns the URL of `path` on this receiver."""
        return f"http://{self.host}:{self.port}{path}"

    def destination(self, **settings: object) -> Destination:
        """Returns a destination that points to this receiver."""
        values: dict[str, object] = {"url": self.url(), "deadline_s": 60.0, "connect_timeout_s": 60.0}
        return Destination("receiver", **(values | settings))  # type: ignore[arg-type]

    async def wait_for(self, number: int) -> list[Arrival]:
        """Waits up to 60 s until `number` requests have received a response, and returns all such requests."""
        return await self.wait_until(lambda arrivals: len(arrivals) >= number)

    async def wait_until(self, enough: Callable[[list[Arrival]], bool], timeout_s: float = 60.0) -> list[Arrival]:
        """Waits until the `completed` requests satisfy `enough`, and returns them. Raises `TimeoutError` on timeout."""
        async with asyncio.timeout(timeout_s), self._changed:
            await self._changed.wait_for(lambda: enough(self.completed))
        return self.completed

    async def wait_arrived(self, number: int) -> list[Arrival]:
        """Waits up to 60 s until `number` requests have arrived, with or without a response."""
        async with asyncio.timeout(60.0), self._changed:
            await self._changed.wait_for(lambda: len(self.arrivals) >= number)
        return list(self.arrivals)

    @property
    def completed(self) -> list[Arrival]:
        """The requests that have received a response, in order of arrival."""
        return [arrival for arrival in self.arrivals if arrival.ended is not None]

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        started = time.monotonic()
        body = await request.read()
        arrival = Arrival(
            request.path,
            request.headers.copy(),
            body,
            started,
            target=request.raw_path,
            method=request.method,
            transport=request.transport,
        )
        self.arrivals.append(arrival)
        self._note_open_requests(arrival)
        await self._notify()
        response = await self.responder(arrival)
        arrival.status = response.status
        arrival.ended = time.monotonic()
        await self._notify()
        return response

    def _note_open_requests(self, new: Arrival) -> None:
        """Sets `awaited` on the lane's open requests, so the oracle can detect overlaps with unfinished requests."""
        if (entity_key := new.headers.get("Relay-Entity-Key")) is None:
            return
        earlier = self._open.get((new.path, entity_key), [])
        still_open = [each for each in earlier if each.ended is None and not each.is_abandoned()]
        for each in still_open:
            each.awaited = time.monotonic()
        self._open[new.path, entity_key] = [*still_open, new]

    async def _notify(self) -> None:
        async with self._changed:
            self._changed.notify_all()

    def _accepted(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = Connection(reader, writer, len(self.connections) + 1)
        self.connections.append(connection)
        task = asyncio.create_task(self._serve(connection))
        self._tasks.add(task)
        task.add_done_callback(self._forget)

    def _forget(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled():
            task.exception()  # ignore handler errors: the test checks what the sender saw
        self._tasks.remove(task)

    async def _serve(self, connection: Connection) -> None:
        assert self.handler is not None
        try:
            await self.handler(connection)
        except OSError, asyncio.IncompleteReadError:
            connection.lost.set()
        finally:
            connection.writer.close()

    async def _hang_up(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for connection in self.connections:
            connection.writer.transport.abort()
            with contextlib.suppress(OSError):
                await connection.writer.wait_closed()

    async def _protocols(self) -> Callable[[], asyncio.BaseProtocol]:
        if self.handler is not None:
            self._stack.push_async_callback(self._hang_up)
            return lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(limit=4096), self._accepted)
        application = web.Application(client_max_size=16 * 1024 * 1024)
        application.router.add_route("*", "/{path:.*}", self._handle)
        runner = web.AppRunner(application, access_log=None, shutdown_timeout=0.1, handler_cancellation=self.cancels)
        await runner.setup()
        self._stack.push_async_callback(runner.cleanup)
        assert runner.server is not None
        return runner.server

    async def __aenter__(self) -> Self:
        family = socket.AF_INET6 if ":" in self.host else socket.AF_INET
        listener = self.listener or socket.create_server((self.host, self.port), family=family)
        self.port = listener.getsockname()[1]
        # asyncio calls listen() again, with a default backlog of 100. When the backlog overflows, the kernel drops
        # connections for seconds.
        server = await asyncio.get_running_loop().create_server(
            await self._protocols(), sock=listener, ssl=self.tls, backlog=2048
        )
        self._stack.callback(server.close)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._stack.aclose()


def raw_receiver(
    handler: Handler, *, tls: ssl.SSLContext | None = None, buffer_bytes: int | None = None, port: int = 0
) -> Receiver:
    """Returns a receiver that runs `handler` for each connection. `buffer_bytes` sets its socket receive buffer."""
    listener = socket.create_server(("127.0.0.1", port))
    if buffer_bytes is not None:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
    return Receiver(handler=handler, tls=tls, listener=listener)


@contextlib.contextmanager
def threaded_server(converse: Callable[[socket.socket], None], secure: ssl.SSLContext | None = None) -> Iterator[int]:
    """Runs a server in a thread, and yields its port. It passes each connection in turn to `converse`, then closes it.

    Use it for what a `Receiver` cannot do: act while the event loop is blocked, leave data unread, or send a TLS alert.
    """

    def serve() -> None:
        while True:
            accepted, _ = listener.accept()
            if is_over.is_set():
                accepted.close()
                return
            with contextlib.suppress(OSError):
                # Otherwise Nagle's algorithm delays the response until an ACK arrives, which never happens.
                accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                with secure.wrap_socket(accepted, server_side=True) if secure else accepted as connection:
                    converse(connection)

    listener = socket.create_server(("127.0.0.1", 0))
    is_over = threading.Event()
    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield listener.getsockname()[1]
    finally:
        is_over.set()
        # Connect once more to unblock the thread's `accept`. Shutting down the listener works only on Linux.
        with listener, socket.create_connection(listener.getsockname()):
            thread.join(10)


@contextlib.asynccontextmanager
async def serve_sockets(handler: Handler, *listeners: socket.socket) -> AsyncIterator[None]:
    """Runs `handler` for each connection to these sockets, which stay open afterwards."""
    async with contextlib.AsyncExitStack() as stack:
        for listener in listeners:
            await stack.enter_async_context(Receiver(handler=handler, listener=listener.dup()))
        yield
