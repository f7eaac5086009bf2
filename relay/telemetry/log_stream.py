"""A non-blocking log stream on standard error, so that a slow log consumer cannot stall the event loop."""

import atexit
import contextlib
import os
import select
import stat
import sys
import threading
from collections import deque
from collections.abc import Callable

_STDERR = 2
#: New log lines are dropped while at least this many bytes are buffered.
MAX_BUFFER_BYTES = 1_000_000
# At exit, flushing is abandoned if the log consumer reads nothing for this long.
_DRAIN_TIMEOUT_S = 2.0


class LogStream:
    """Writes each line immediately if that cannot block, and otherwise buffers it for a background thread.

    `on_dropped` is called with the number of dropped lines once the buffer is empty again.
    """

    def __init__(self, on_dropped: Callable[[int], None]) -> None:
        #: The number of lines dropped since startup because the buffer was full.
        self.dropped = 0
        self._on_dropped = on_dropped
        self._reported = 0
        self._buffer = deque[memoryview]()
        self._buffered_bytes = 0
        self._has_writer = False
        self._changed = threading.Condition()
        atexit.register(self.drain)

    def write(self, line: str) -> None:
        """Writes, buffers or drops one complete line, without blocking."""
        data = memoryview(line.encode(sys.stderr.encoding, sys.stderr.errors or "backslashreplace"))
        with self._changed:
            # Terminals always use the thread: they poll as writable with one byte free, and then block on the rest.
            while data and not self._buffer and not os.isatty(_STDERR) and _is_writable(timeout_ms=0):
                data = data[_write_some(data) :]
            if data and self._buffered_bytes >= MAX_BUFFER_BYTES:
                self.dropped += 1
            elif data:
                self._buffer.append(data)
                self._buffered_bytes += len(data)
            if self._buffer and not self._has_writer:
                # If the thread cannot be started, the next call to `write` tries again.
                with contextlib.suppress(RuntimeError):
                    threading.Thread(target=self._write_buffered, name="log", daemon=True).start()
                    self._has_writer = True

    def drain(self) -> None:
        """Blocks until the buffer is empty, or until the log consumer stops making progress."""
        with self._changed:
            while self._has_writer and self._changed.wait(_DRAIN_TIMEOUT_S):
                pass

    def _write_buffered(self) -> None:
        while True:
            with self._changed:
                self._changed.notify_all()
                if not self._buffer and self.dropped == self._reported:
                    self._has_writer = False
                    return
                data, unreported = self._buffer[0] if self._buffer else None, self.dropped - self._reported
            if data is None:
                self._reported += unreported
                self._on_dropped(unreported)
            else:
                _is_writable(timeout_ms=None)
                self._consume(_write_some(data))

    def _consume(self, size: int) -> None:
        with self._changed:
            self._buffered_bytes -= size
            if rest := self._buffer.popleft()[size:]:
                self._buffer.appendleft(rest)


def _is_writable(timeout_ms: int | None) -> bool:
    """Whether writing PIPE_BUF bytes to standard error would return without blocking, possibly with an error."""
    poll = select.poll()
    poll.register(_STDERR, select.POLLOUT)
    return bool(poll.poll(timeout_ms))


def _write_some(data: memoryview) -> int:
    """Writes a prefix of `data` and returns its length. On an error, which cannot be logged, discards all of `data`."""
    try:
        # Write to a regular file in a single call, so that lines from other processes are not interleaved.
        is_whole = len(data) <= select.PIPE_BUF or stat.S_ISREG(os.fstat(_STDERR).st_mode)
        return os.write(_STDERR, data if is_whole else data[: select.PIPE_BUF])
    except BlockingIOError:
        return 0
    except OSError:
        return len(data)
