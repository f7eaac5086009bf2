"""One connection to a receiver, which carries one request at a time."""

import asyncio
import contextlib
import math
import os
import socket
import ssl
import struct
from collections.abc import Callable

from relay.http.connections.response_parser import MAX_BODY_BYTES, MalformedResponseError, ResponseReader
from relay.http.resources.exhaustion import as_exhaustion_error
from relay.http.tls.protocol import TlsProtocol, read_remaining
from relay.model.delivery import ErrorClass, RequestError, RequestResult
from relay.model.error_codes import NEEDS_CLIENT_CERTIFICATE

# Most bytes given to the event loop at a time. The rest of a long body is not copied until the socket accepts it.
WRITE_CHUNK_BYTES = 65_536
# struct linger of <sys/socket.h>, on for 0 s: closing the socket resets the connection (RFC 9293, section 3.10.5).
_RESET = struct.pack("ii", 1, 0)
_NOTHING = memoryview(b"")
# The likely cause of a TLS error, by the suffix of OpenSSL's error code; the prefix depends on OpenSSL's version.
# Tenants read these sentences too, so they name no setting.
_TLS_CAUSES = {
    ("ALERT_HANDSHAKE_FAILURE",): "the server probably has only older ciphers (enable ECDHE with AES-GCM, or TLS 1.3), "
    "or it requires a client certificate",
    ("ALERT_PROTOCOL_VERSION", "UNSUPPORTED_PROTOCOL"): "the server's TLS is too old: enable TLS 1.3 there",
    ("WRONG_VERSION_NUMBER",): "the server probably speaks no TLS at this port",
    # Alerts come from the server, so they refer to the relay's certificate and not to the server's.
    (
        "ALERT_BAD_CERTIFICATE",
        "ALERT_CERTIFICATE_EXPIRED",
        "ALERT_CERTIFICATE_REQUIRED",
        "ALERT_CERTIFICATE_REVOKED",
        "ALERT_CERTIFICATE_UNKNOWN",
        "ALERT_UNKNOWN_CA",
        "ALERT_UNSUPPORTED_CERTIFICATE",
    ): NEEDS_CLIENT_CERTIFICATE,
}


class Connection(asyncio.Protocol):
    """An asyncio protocol, connected by `relay.http.connections.dial`. It carries one `post` at a time.

    If a `post` ends early, the connection is aborted: an orderly close would wait for ever for a receiver that does not
    read. The connection is also aborted when the receiver sends data that no request asked for.
    """

    _transport: asyncio.Transport

    def __init__(self, body_bytes: int = MAX_BODY_BYTES, reader: type[ResponseReader] = ResponseReader) -> None:
        self.reusable_until_s = math.inf  # the loop's time after which it carries no further request
        self.on_lost: Callable[[Connection], None] | None = None
        self._loop = asyncio.get_running_loop()
        self._reader = reader(body_bytes)
        self._result: asyncio.Future[RequestResult] | None = None
        self._unsent = _NOTHING
        self._paused = False
        # One timer serves many requests. If it was set for an earlier request's deadline, it sets itself again.
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = self._until_s = math.inf

    @property
    def closed(self) -> bool:
        """Whether the connection is closed or closing."""
        return self._transport.is_closing()

    @property
    def response_started(self) -> bool:
        """Whether any byte of a response has arrived since the last request began."""
        return self._reader.started

    @property
    def phase(self) -> str:
        """What the request is doing, as the end of a sentence."""
        return "while sending the request" if self._sending else "while waiting for the response"

    async def post(self, head: bytes, body: bytes, until_s: float) -> RequestResult:
        """Send `head` and `body`; return the response, or a fault if there is none.

        A response counts as soon as its headers are complete, even if its body never is. Raises TimeoutError with the
        phase as its text if the headers are not complete when the loop's clock reaches `until_s`, and
        ShortageError if the connection is lost for lack of memory.
        """
        if self.closed:
            return RequestError(ErrorClass.READ, "the receiver closed the connection before the request was sent")
        self._reader.reset()
        self._result = self._loop.create_future()
        self._until_s = until_s
        if until_s < self._timer_s:
            self._set_timer(until_s)
        try:
            self._transport.write(head + body[:WRITE_CHUNK_BYTES])
            if self.closed:  # Nothing was sent, so data that has arrived is not the response to this request.
                return RequestError(ErrorClass.WRITE, "the receiver reset the connection before the request was sent")
            if len(body) > WRITE_CHUNK_BYTES:
                self._unsent = memoryview(body)[WRITE_CHUNK_BYTES:]
                self._write_on()
            result = await self._result
        except BaseException:
            self._discard_unsent()
            self.abort()
            raise
        finally:
            self._result = None
        if self._sending or not self._reader.keep_alive:
            self.abort()
        # Even an empty slice of a body would keep the whole body in memory as long as this connection is idle.
        self._unsent = _NOTHING
        return result

    def abort(self) -> None:
        """Close at once, without sending what is left."""
        self._transport.abort()

    def _discard_unsent(self) -> None:
        """Make the kernel discard what it has not sent yet when the socket is closed.

        Otherwise it keeps sending for minutes, and an abandoned request could arrive after its retry, or after the next
        job of the entity.
        """
        if not self.closed:
            # macOS refuses the option with EINVAL if the receiver has reset the connection. Nothing is left then.
            with contextlib.suppress(OSError):
                self._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)

    def close(self) -> None:
        """Close an idle connection; over TLS, send close_notify first."""
        self._transport.close()

    @property
    def _sending(self) -> bool:
        return self._paused or bool(self._unsent)

    def _write_on(self) -> None:
        while self._unsent and not self._paused and not self.closed:
            piece, self._unsent = self._unsent[:WRITE_CHUNK_BYTES], self._unsent[WRITE_CHUNK_BYTES:]
            self._transport.write(piece)

    def _set_timer(self, at_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_s = at_s
        self._timer = self._loop.call_at(at_s, self._on_timer) if at_s < math.inf else None

    def _on_timer(self) -> None:
        now_s, self._timer_s, self._timer = self._timer_s, math.inf, None
        if self._result is None or self._result.done():
            return
        if now_s < self._until_s:
            self._set_timer(self._until_s)
        elif self._reader.status:
            self._result.set_result(self._reader.response_at_deadline())
        else:
            self._result.set_exception(TimeoutError(self.phase))

    # The event loop calls the methods below.

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # of a stream
        """The connection is established, TLS included."""
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        """Read a part of the response; without a request, abort."""
        if self._result is None or self._result.done():
            self.abort()
            return
        try:
            if self._reader.feed(data):
                self._result.set_result(self._reader.response())
        except MalformedResponseError as fault:
            self._result.set_result(RequestError(ErrorClass.PROTOCOL, str(fault)))

    def eof_received(self) -> None:
        """The receiver has stopped sending. Abort, since asyncio would first send everything that is buffered."""
        self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """The connection has ended, on either side."""
        self._set_timer(math.inf)
        if self.on_lost is not None:
            self.on_lost(self)
        if self._result is None or self._result.done():
            return
        if not isinstance(self._transport, TlsProtocol):
            for data in read_remaining(self._transport):
                self.data_received(data)
            if self._result.done():
                return
        if self._reader.status:
            self._result.set_result(self._reader.response() if exc else self._reader.response_at_close())
            return
        if lack := as_exhaustion_error(exc):
            self._result.set_exception(lack)
            return
        kind = ErrorClass.WRITE if self._sending else ErrorClass.READ
        if isinstance(exc, ssl.SSLError):  # with TLS 1.3, a client certificate is refused after the handshake
            kind = ErrorClass.TLS
        self._result.set_result(RequestError(kind, f"connection lost {self.phase}: {describe_error(exc)}"))

    def pause_writing(self) -> None:
        """The socket's buffer is full."""
        self._paused = True

    def resume_writing(self) -> None:
        """The socket's buffer has space again."""
        self._paused = False
        self._write_on()


def describe_error(error: BaseException | None) -> str:
    """Return why a connection failed, as the operating system or OpenSSL says it."""
    match error:
        case ssl.SSLCertVerificationError():
            return error.verify_message
        case ssl.SSLError():
            code = getattr(error, "reason", None) or str(error)  # only the errors of OpenSSL itself have one
            return "; ".join([code, *(cause for ends, cause in _TLS_CAUSES.items() if code.endswith(ends))])
        case OSError(errno=int(number)) if number > 0:
            return os.strerror(number)
        case OSError():
            return error.strerror or str(error) or type(error).__name__
    return "closed by the receiver"
