"""PostgreSQL proxies: one records each connection, and one starts its server on demand like a serverless host."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from psycopg.conninfo import make_conninfo

from relay.database.connection.adapters import number_parameters
from relay.database.statements import SQL
from tests.support.postgres import Postgres
from tests.support.proxies.tcp import TcpProxy


@dataclass
class ProxiedConnection:
    """A proxied connection. `began` is a monotonic time, and `sent` is the client's data after the startup message."""

    dbname: str = ""
    began: float = field(default_factory=time.monotonic)
    open: bool = True
    sent: bytearray = field(default_factory=bytearray, repr=False)
    #: The data that the client has sent since the last reply.
    request: bytes = field(default=b"", repr=False)
    round_trips: int = 0

    def count(self, statement: str) -> int:
        """Counts how often a statement's SQL text was sent. A prepared statement's text is sent only once."""
        return self.sent.count(number_parameters(SQL[statement])[0])

    @property
    def is_visit(self) -> bool:
        """Whether this connection only visited a sleeping database: one `visit` statement, at most two round trips."""
        return not self.open and self.round_trips <= 2 and self.count("visit") == 1

    @property
    def is_short_visit(self) -> bool:
        """Whether this was a visit that only checked for changes, without running `visit_work`."""
        return self.is_visit and not self.count("visit_work")


#: Awaited before data is forwarded. Its arguments are the connection and whether the data comes from the server.
Hook = Callable[[ProxiedConnection, bool], Awaitable[None]]


class CountingProxy(TcpProxy):
    """Forwards all traffic, and records each connection in `links`."""

    def __init__(self, to: int) -> None:
        super().__init__(to)
        self.links: list[ProxiedConnection] = []
        #: The maximum number of concurrently open connections.
        self.peak = 0
        self.hook: Hook | None = None
        self._tasks: set[asyncio.Task] = set()

    def dsn(self, direct: str) -> str:
        """Returns a DSN through this proxy. It disables encryption, so that the proxy can read the database name."""
        return make_conninfo(direct, port=self.port, sslmode="disable", gssencmode="disable")

    def of(self, *dbnames: str) -> list[ProxiedConnection]:
        """Returns the connections to the given databases, or to all databases by default."""
        return [link for link in self.links if not dbnames or link.dbname in dbnames]

    def open(self, *dbnames: str) -> int:
        """Counts the open connections to the given databases, or to all databases by default."""
        return sum(link.open for link in self.of(*dbnames))

    def count(self, statement: str) -> int:
        """Counts how often a statement's SQL text was sent, over all connections."""
        return sum(link.count(statement) for link in self.links)

    def traffic(self, *dbnames: str) -> tuple[int, int]:
        """Returns the number of connections and of client bytes so far, for the given databases or for all."""
        links = self.of(*dbnames)
        return len(links), sum(len(link.sent) for link in links)

    async def _reach(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection("127.0.0.1", self.to)

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        link = ProxiedConnection()
        self.links.append(link)
        self._tasks.add(asyncio.current_task())
        with (
            contextlib.closing(writer),
            contextlib.suppress(ConnectionError, asyncio.IncompleteReadError, asyncio.CancelledError),
        ):
            try:
                length = await reader.readexactly(4)
                startup = await reader.readexactly(int.from_bytes(length) - 4)
                link.dbname = startup.partition(b"\0database\0")[2].partition(b"\0")[0].decode()
                from_server, to_server = await self._reach()
                # Count only now, so that the proxy has seen the close of any connection that this one replaces.
                self.peak = max(self.peak, self.open())
                to_server.write(length + startup)
                await asyncio.gather(
                    self._carry(link, reader, to_server, reply=False),
                    self._carry(link, from_server, writer, reply=True),
                )
            finally:
                link.open = False

    async def _carry(
        self, link: ProxiedConnection, source: asyncio.StreamReader, sink: asyncio.StreamWriter, *, reply: bool
    ) -> None:
        with contextlib.closing(sink), contextlib.suppress(ConnectionError):
            while data := await source.read(1 << 16):
                if not reply:
                    link.sent += data
                    link.request += data
                if self.hook:
                    await self.hook(link, reply)
                if reply and link.request:
                    link.round_trips += 1
                    link.request = b""
                sink.write(data)
                await sink.drain()
        link.open = False

    async def __aexit__(self, *error) -> None:
        await super().__aexit__(*error)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


class ServerlessProxy(CountingProxy):
    """Starts a suspended server when a client connects. The client waits until the server is up."""

    def __init__(self, postgres: Postgres) -> None:
        super().__init__(postgres.port)
        self.starts = 0
        #: An extra cold start delay, in addition to PostgreSQL's own startup time.
        self.delay_s = 0.0
        self._postgres = postgres
        self._changing = asyncio.Lock()

    async def suspend(self) -> bool:
        """Stops the server unless a connection through this proxy is open. Returns whether it was stopped."""
        async with self._changing:
            if self.open():
                return False
            await asyncio.to_thread(self._postgres.stop)
            return True

    async def _reach(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        async with self._changing:
            if self._postgres.pid is None:
                await asyncio.sleep(self.delay_s)
                await asyncio.to_thread(self._postgres.start)
                self.starts += 1
        return await super()._reach()
