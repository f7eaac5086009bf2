"""Imitates how poolers manage prepared statements, based on their source code. It does not share server sessions."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Literal

from tests.support.proxies.tcp import TcpProxy

Pooler = Literal["pgbouncer", "pgcat", "supavisor", "unknown"]
_NAMES = {"pgbouncer": b"PGBOUNCER_%d", "pgcat": b"PGCAT_%d", "supavisor": b"sv_%043d", "unknown": b"cached_%d"}
_PARSED = b"1\0\0\0\4"


class StatementCache(TcpProxy):
    """A proxy that fakes the backend PID, renames prepared statements, and disconnects if a name is prepared twice.

    PgBouncer sends each ParseComplete in order. The other poolers do so only if the server session has not yet prepared
    the statement, and this proxy always acts as if it had. PgCat then sends ParseComplete before all other replies, and
    the remaining poolers send it just before the reply to the next Parse or Sync. Clients must disable TLS and GSS.
    """

    def __init__(self, to: int, pooler: Pooler) -> None:
        super().__init__(to)
        self._pooler = pooler

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        replies, server = await asyncio.open_connection("127.0.0.1", self.to)
        # For each pending Parse, whether its ParseComplete is sent out of order.
        parses: list[bool] = []
        forwarding = asyncio.create_task(self._forward_replies(replies, writer, parses))
        with contextlib.closing(writer), contextlib.closing(server), contextlib.suppress(OSError, EOFError):
            length = await reader.readexactly(4)
            server.write(length + await reader.readexactly(int.from_bytes(length) - 4))
            await self._ask(reader, writer, server, parses)
        forwarding.cancel()

    async def _ask(
        self,
        reader: asyncio.StreamReader,
        client: asyncio.StreamWriter,
        server: asyncio.StreamWriter,
        parses: list[bool],
    ) -> None:
        names: dict[bytes, bytes] = {}
        async for kind, body in _messages(reader):
            # A Bind begins with the name of its portal, which libpq leaves empty.
            portal = b"\0" if kind == b"B" else b""
            name, _, rest = body[len(portal) :].partition(b"\0")
            if kind == b"P":
                parses.append(bool(name) and self._pooler != "pgbouncer")
                if name in names:
                    return
                if name:
                    names[name] = _NAMES[self._pooler] % len(names)
                if name and self._pooler == "pgcat":
                    client.write(_PARSED)
            renamed = kind in {b"P", b"B"} and name
            server.write(_message(kind, portal + names[name] + b"\0" + rest if renamed else body))

    async def _forward_replies(
        self, replies: asyncio.StreamReader, client: asyncio.StreamWriter, parses: list[bool]
    ) -> None:
        owed = b""
        async for kind, body in _messages(replies):
            if kind in {b"1", b"Z"}:
                client.write(owed)
                owed = b""
            if kind == b"Z":
                parses.clear()
            if kind == b"1" and parses.pop(0):
                owed = b"" if self._pooler == "pgcat" else _PARSED
            else:
                client.write(_message(kind, bytes(4) + body[4:] if kind == b"K" else body))


async def _messages(reader: asyncio.StreamReader) -> AsyncIterator[tuple[bytes, bytes]]:
    with contextlib.suppress(OSError, EOFError):
        while True:
            head = await reader.readexactly(5)
            yield head[:1], await reader.readexactly(int.from_bytes(head[1:]) - 4)


def _message(kind: bytes, body: bytes) -> bytes:
    return kind + (len(body) + 4).to_bytes(4) + body
