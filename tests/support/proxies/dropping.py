"""A PostgreSQL proxy that can drop a connection during a commit."""

import asyncio
import contextlib
import re
from typing import Literal

from tests.support.proxies.tcp import TcpProxy

# Client and server messages in version 3 of the wire protocol. Outside an explicit transaction, a statement is
# committed by the Sync message that follows it.
_BEGIN, _COMMIT, _SYNC = b"BEGIN ISOLATION", b"COMMIT\0", b"S\0\0\0\x04"
_COMMITTED = re.compile(rb"C\0\0\0.[A-Z]+[ 0-9]*\0(?=Z\0\0\0\x05I$)", re.DOTALL)
# Matches the two setup statements that the relay runs on every new connection.
_SETUP = re.compile(rb"pg_backend_pid\(\)|default_transaction_isolation")
# The ErrorResponse that PgBouncer sends if its server dies.
_FIELDS = b"SFATAL\0VFATAL\0C08P01\0Mserver conn crashed?\0\0"
_SERVER_CRASHED = b"E" + (4 + len(_FIELDS)).to_bytes(4) + _FIELDS

Loss = Literal["commit", "reply", "reply_with_error"]


class DroppingProxy(TcpProxy):
    """Forwards all traffic, but disrupts one commit and closes its connection if `lose` is set.

    - `commit`: the commit never reaches the server.
    - `reply`: the server commits, but its reply never reaches the client.
    - `reply_with_error`: the client receives the reply followed by an error.

    The first `spared` commits pass through unaffected.
    """

    def __init__(self, to: int) -> None:
        super().__init__(to)
        self.lose: Loss | None = None
        self.spared = 0
        self.lost = 0

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        from_server, to_server = await asyncio.open_connection("127.0.0.1", self.to)
        # How to disrupt the reply to the commit that was last forwarded to the server.
        losses: list[Loss] = []
        async with asyncio.TaskGroup() as group:
            group.create_task(self._carry_requests(reader, to_server, writer, losses))
            group.create_task(self._carry_replies(from_server, writer, to_server, losses))

    async def _carry_requests(
        self,
        reader: asyncio.StreamReader,
        server: asyncio.StreamWriter,
        client: asyncio.StreamWriter,
        losses: list[Loss],
    ) -> None:
        begun = False
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                begun |= _BEGIN in data
                end = data.find(_COMMIT) if begun else -1
                if not begun and data.endswith(_SYNC) and not _SETUP.search(data):
                    end = len(data) - len(_SYNC)
                begun &= end < 0 and b"ROLLBACK" not in data
                if end >= 0 and self._loses():
                    lost, self.lose = self.lose, None
                    self.lost += 1
                    if lost == "commit":
                        # Close only the server side, so that the rollback happens before the client notices.
                        server.write(data[:end])
                        server.write_eof()
                        return
                    losses += [lost] if lost else []
                server.write(data)
                await server.drain()
        server.close()
        client.close()

    def _loses(self) -> bool:
        """Whether to disrupt the current commit."""
        if self.lose and self.spared:
            self.spared -= 1
            return False
        return self.lose is not None

    async def _carry_replies(
        self,
        reader: asyncio.StreamReader,
        client: asyncio.StreamWriter,
        server: asyncio.StreamWriter,
        losses: list[Loss],
    ) -> None:
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                if losses and (reply := _COMMITTED.search(data)):
                    # Replies to earlier statements may arrive in the same segment, and must still be forwarded.
                    client.write(data[: reply.start()])
                    if losses == ["reply_with_error"]:
                        client.write(reply[0] + _SERVER_CRASHED)
                    break
                client.write(data)
                await client.drain()
        client.close()
        server.close()
