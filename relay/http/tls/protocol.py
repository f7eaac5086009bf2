"""A TLS layer between a socket's transport and the protocol above it.

The TLS of the event loops discards received data when a write fails. The response of a receiver that answers early, and
then resets the connection instead of reading the rest of a long request, would be lost.
"""

import asyncio
import contextlib
import os
import ssl
import time
from collections.abc import Callable, Iterator
from typing import Any, cast

from relay.http.resources.cpu_wait import CpuWait
from relay.http.tls.handshakes import HandshakeScheduler
from relay.http.tls.sessions import Peer

_READ_BYTES = 65_536
# The most bytes that may arrive while a step of the handshake waits for its turn. OpenSSL accepts 100 KiB of
# certificates.
_HANDSHAKE_BYTES = 262_144
# Only the waits of this many steps extend the timeout. A handshake has two to four steps. A peer that sends it byte by
# byte causes more, and must not escape its timeout.
_EXCUSED_STEPS = 12
_NOBODY = asyncio.Protocol()


class TlsProtocol(asyncio.Protocol, asyncio.Transport):
    """Client-side TLS: a protocol for the transport below it, and a transport for the protocol above it.

    Each step of its handshake waits for a turn at `handshakes`, and `wait` counts that time.
    """

    _below: asyncio.Transport

    def __init__(self, above: asyncio.Protocol, peer: Peer, handshakes: HandshakeScheduler, wait: CpuWait) -> None:
        super().__init__()
        self._above = above
        self._peer = peer
        self._handshakes = handshakes
        self._wait = wait
        self._offered = session = handshakes.sessions.get(peer)
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = peer.context.wrap_bio(
            self._incoming, self._outgoing, server_hostname=peer.host, session=session.state if session else None
        )
        self._handshake: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._is_queued = self._open = self._answered = False
        self._steps, self._steps_s = 0, 0.0
        # Why the connection has ended during the handshake.
        self._lost: Exception | None = None
        self._unsent = b""
        self._fault: ssl.SSLError | None = None

    async def wait_for_handshake(self) -> None:
        """Wait until the handshake is complete. Raises OSError if it fails."""
        try:
            await self._handshake
        except BaseException:
            self._handshakes.cancel(self._wait.owner, self._step)
            self._wait.end()
            self.abort()
            raise

    # The protocol above calls the methods below.

    def write(self, data: bytes) -> None:  # type: ignore[override]  # only bytes are written here
        """Encrypt and send."""
        self._unsent += data
        self._try(self._write_on)

    def close(self) -> None:
        """Send close_notify and close, without waiting for the peer's close_notify."""
        with contextlib.suppress(ssl.SSLError):
            self._tls.unwrap()
        self._flush()
        self._below.close()

    def abort(self) -> None:
        """Close at once."""
        self._suspend_sessions()
        self._below.abort()

    def is_closing(self) -> bool:
        """Whether the connection is closed or closing."""
        return self._below.is_closing()

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Replace the protocol above; used for TLS with the receiver inside TLS with a proxy."""
        self._above = cast("asyncio.Protocol", protocol)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return what the transport below returns."""
        return self._below.get_extra_info(name, default)

    # The transport below calls these methods.

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # of a stream
        """The socket is connected; begin the handshake."""
        self._below = transport
        self._queue_step()

    def data_received(self, data: bytes) -> None:
        """Decrypt received data."""
        self._incoming.write(data)
        if not self._open:
            self._queue_step()
        elif self._fault is None:
            self._try(self._read_on)
        if self._unsent:  # a renegotiation had delayed it
            self._try(self._write_on)

    def eof_received(self) -> None:
        """The peer has stopped sending. During the handshake, `connection_lost` reports it."""
        if self._open:
            self._above.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        """The connection has ended; first read what arrived before."""
        for data in read_remaining(self._below):
            self.data_received(data)
        if self._open:
            self._suspend_sessions()
            self._above.connection_lost(self._fault or exc)
            # The two refer to each other, so OpenSSL's memory would wait for the garbage collector.
            self._above = _NOBODY
            return
        self._lost = exc or ConnectionResetError()
        if not self._is_queued:  # otherwise the step may find an alert with the reason
            self._fail(self._lost)

    def pause_writing(self) -> None:
        """The socket's buffer is full."""
        self._above.pause_writing()

    def resume_writing(self) -> None:
        """The socket's buffer has space again."""
        self._above.resume_writing()

    def _suspend_sessions(self) -> None:
        """Stop offering sessions to the peer if it was offered one and closed without an answer.

        The session may have been the cause.
        """
        if self._offered is not None and not self._answered:
            self._handshakes.sessions.suspend(self._peer)

    def _queue_step(self) -> None:
        """Add the next step of the handshake to the queue of `handshakes`, unless it already waits there."""
        if self._incoming.pending > _HANDSHAKE_BYTES:
            self._fail(ssl.SSLError(0, "the peer has sent far more than a handshake needs"))
        elif not self._is_queued and not self._handshake.done():
            self._is_queued = True
            self._steps += 1
            if self._steps <= _EXCUSED_STEPS:
                self._wait.begin()
            self._handshakes.run(self._wait.owner, self._step)

    def _step(self) -> None:
        if self._handshake.done():
            return
        self._wait.end()
        began_s = time.monotonic()
        try:
            self._try(self._shake_hands)
        except Exception as error:  # noqa: BLE001 - it is raised again in the attempt, and not in another's turn
            self._fail(error)
        self._steps_s += time.monotonic() - began_s
        self._is_queued = False
        if self._open:
            self._handshakes.record_completed(self._steps_s, resumed=self._tls.session_reused)
            self._try(self._read_on)
        elif self._lost is not None:
            self._fail(self._lost)

    def _shake_hands(self) -> None:
        self._tls.do_handshake()
        if self._lost is None:
            self._open = True
            self._above.connection_made(self)
            self._handshake.set_result(None)

    def _fail(self, error: Exception) -> None:
        if not self._handshake.done():
            self._handshake.set_exception(error)
        self._below.abort()

    def _read_on(self) -> None:
        while self._incoming.pending or self._tls.pending():
            data = self._tls.read(_READ_BYTES)
            if not data:
                self._above.eof_received()
                return
            if not self._answered:
                self._answered = True
                self._handshakes.sessions.store(self._peer, self._offered, self._tls)
            self._above.data_received(data)

    def _write_on(self) -> None:
        while self._unsent:
            self._unsent = self._unsent[self._tls.write(self._unsent) :]

    def _try(self, step: Callable[[], None]) -> None:
        """Run `step` as far as the received data allows, and send its output. Abort the connection if it fails."""
        try:
            step()
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as fault:
            self._fault = fault
        self._flush()
        if self._fault is not None:
            self._fail(self._fault)

    def _flush(self) -> None:
        data = self._outgoing.read()
        if data and not self._below.is_closing():
            self._below.write(data)


def read_remaining(transport: asyncio.Transport) -> Iterator[bytes]:
    """Yield the data that a lost connection had received: after a failed write, event loops do not read it."""
    descriptor = transport.get_extra_info("socket").fileno()
    with contextlib.suppress(OSError):
        while data := os.read(descriptor, _READ_BYTES):
            yield data
