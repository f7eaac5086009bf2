"""A TLS layer between a socket's transport and the application protocol.

The built-in TLS of asyncio and uvloop is not used, because it discards received data when a write fails. That would
lose the response of a receiver that responds early and then resets the connection instead of reading a long request.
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
# Maximum unprocessed input during the handshake. It must exceed OpenSSL's limit of 100 KiB for a certificate chain.
_MAX_HANDSHAKE_BYTES = 262_144
# Only the queuing time of the first 12 handshake steps extends the timeout. A normal handshake has 2 to 4 steps, but a
# peer that sends one byte at a time causes many more, and must not be able to extend its timeout that way.
_MAX_CREDITED_STEPS = 12
_NULL_PROTOCOL = asyncio.Protocol()


class TlsProtocol(asyncio.Protocol, asyncio.Transport):
    """Client-side TLS. Acts as the protocol of the underlying transport, and as the transport of the protocol `above`.

    Each handshake step is queued in the scheduler `handshakes`, and the queuing time is recorded in `wait`.
    """

    _below: asyncio.Transport

    def __init__(self, above: asyncio.Protocol, peer: Peer, handshakes: HandshakeScheduler, wait: CpuWait) -> None:
        super().__init__()
        self._above = above
        self._peer = peer
        self._handshakes = handshakes
        self._wait = wait
        self._offered_session = session = handshakes.sessions.get(peer)
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = peer.context.wrap_bio(
            self._incoming, self._outgoing, server_hostname=peer.host, session=session.state if session else None
        )
        self._handshake: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._is_queued = self._is_established = self._has_response = False
        self._steps, self._steps_s = 0, 0.0
        # The error with which the connection was lost during the handshake, if any.
        self._lost_error: Exception | None = None
        self._unsent = b""
        self._tls_error: ssl.SSLError | None = None

    async def wait_for_handshake(self) -> None:
        """Waits until the handshake is complete. Raises OSError if it fails."""
        try:
            await self._handshake
        except BaseException:
            self.abandon_handshake()
            self.abort()
            raise

    def abandon_handshake(self) -> None:
        """Stops a handshake that nobody waits for anymore, and discards its error. Does not close the socket."""
        self._handshakes.cancel(self._wait.owner, self._step)
        self._wait.end()
        self._handshake.cancel()  # otherwise asyncio logs an error that was not retrieved
        # A raised error refers to this object through its traceback, so keeping the error would form a cycle.
        self._handshake = asyncio.get_running_loop().create_future()
        self._handshake.cancel()
        self._tls_error = self._lost_error = None

    # Transport interface, called by the application protocol.

    def write(self, data: bytes) -> None:  # type: ignore[override]  # only bytes are written here
        """Encrypts and sends `data`."""
        self._unsent += data
        self._run_operation(self._write_unsent)

    def close(self) -> None:
        """Sends close_notify and closes, without waiting for the peer's close_notify."""
        with contextlib.suppress(ssl.SSLError):
            self._tls.unwrap()
        self._flush()
        self._below.close()

    def abort(self) -> None:
        """Closes the connection immediately, without sending close_notify."""
        self._suspend_sessions()
        self._below.abort()

    def is_closing(self) -> bool:
        """Whether the connection is closed or closing."""
        return self._below.is_closing()

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Replaces the application protocol. Used to nest TLS to the receiver inside TLS to a proxy."""
        self._above = cast("asyncio.Protocol", protocol)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Delegates to the underlying transport."""
        self._below.set_write_buffer_limits(high, low)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Delegates to the underlying transport."""
        return self._below.get_extra_info(name, default)

    # Protocol interface, called by the underlying transport.

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # always a stream
        """Starts the TLS handshake on the newly connected socket."""
        self._below = transport
        self._queue_step()

    def data_received(self, data: bytes) -> None:
        """Decrypts incoming data, or queues the next handshake step if the handshake is still in progress."""
        self._incoming.write(data)
        if not self._is_established:
            self._queue_step()
        elif self._tls_error is None:
            self._run_operation(self._read_available)
        if self._unsent:  # retry a write that was blocked by a TLS renegotiation
            self._run_operation(self._write_unsent)

    def eof_received(self) -> bool | None:
        """Forwards EOF to the application protocol. During the handshake, `connection_lost` reports it instead."""
        return self._is_established and self._above.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        """Processes any data left in the socket, then notifies the application protocol or fails the handshake."""
        for data in read_remaining(self._below):
            self.data_received(data)
        if self._is_established:
            self._suspend_sessions()
            self._above.connection_lost(self._tls_error or exc)
            # Break the reference cycle, so that OpenSSL's memory is freed without waiting for garbage collection.
            self._above = _NULL_PROTOCOL
            return
        self._lost_error = exc or ConnectionResetError()
        if not self._is_queued:  # a queued step runs first, because it may read a TLS alert with the real cause
            self._fail(self._lost_error)

    def pause_writing(self) -> None:
        """Tells the application protocol that the write buffer is full."""
        self._above.pause_writing()

    def resume_writing(self) -> None:
        """Tells the application protocol that the write buffer has drained."""
        self._above.resume_writing()

    def _suspend_sessions(self) -> None:
        """Suspends TLS session resumption for the peer if a connection that offered a session ends without a response.

        The offered session may have caused the failure.
        """
        if self._offered_session is not None and not self._has_response:
            self._handshakes.sessions.suspend(self._peer)

    def _queue_step(self) -> None:
        """Queues the next handshake step in the scheduler, unless a step is already queued."""
        if self._incoming.pending > _MAX_HANDSHAKE_BYTES:
            self._fail(ssl.SSLError(0, "the peer has sent far more than a handshake needs"))
        elif not self._is_queued and not self._handshake.done():
            self._is_queued = True
            self._steps += 1
            if self._steps <= _MAX_CREDITED_STEPS:
                self._wait.begin()
            self._handshakes.run(self._wait.owner, self._step)

    def _step(self) -> None:
        if self._handshake.done():
            return
        self._wait.end()
        began_s = time.monotonic()
        try:
            self._run_operation(self._do_handshake)
        except Exception as error:  # noqa: BLE001 - must reach this connection's request, not the scheduler
            self._fail(error)
        self._steps_s += time.monotonic() - began_s
        self._is_queued = False
        if self._is_established:
            self._handshakes.record_completed(self._steps_s, resumed=self._tls.session_reused)
            self._run_operation(self._read_available)
        elif self._lost_error is not None:
            self._fail(self._lost_error)

    def _do_handshake(self) -> None:
        self._tls.do_handshake()
        if self._lost_error is None:
            self._is_established = True
            self._above.connection_made(self)
            self._handshake.set_result(None)

    def _fail(self, error: Exception) -> None:
        if not self._handshake.done():
            self._handshake.set_exception(error)
        self._below.abort()

    def _read_available(self) -> None:
        while self._incoming.pending or self._tls.pending():
            data = self._tls.read(_READ_BYTES)
            if not data:
                self._above.eof_received()
                return
            if not self._has_response:
                self._has_response = True
                self._handshakes.sessions.store(self._peer, self._offered_session, self._tls)
            self._above.data_received(data)

    def _write_unsent(self) -> None:
        while self._unsent:
            self._unsent = self._unsent[self._tls.write(self._unsent) :]

    def _run_operation(self, operation: Callable[[], None]) -> None:
        """Runs an OpenSSL operation until it needs more input, and sends its output. Aborts on a TLS error."""
        try:
            operation()
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            # The traceback refers to this object. That cycle would keep OpenSSL's buffers until a garbage collection.
            self._tls_error = error.with_traceback(None)
        self._flush()
        if self._tls_error is not None:
            self._fail(self._tls_error)

    def _flush(self) -> None:
        data = self._outgoing.read()
        if data and not self._below.is_closing():
            self._below.write(data)


def read_remaining(transport: asyncio.Transport) -> Iterator[bytes]:
    """Yields the unread data in the socket of a lost connection. Event loops stop reading after a failed write."""
    descriptor = transport.get_extra_info("socket").fileno()
    with contextlib.suppress(OSError):
        while data := os.read(descriptor, _READ_BYTES):
            yield data
