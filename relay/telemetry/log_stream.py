"""Standard error for the log, which must not wait for a reader: it is written from the event loop."""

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
#: While so many bytes wait for the reader, further lines are dropped.
MAX_BUFFER_BYTES = 1_000_000
# How long an ending process waits for a reader that takes nothing.
_PATIENCE_S = 2.0


class LogStream:
    """Writes a line at once if that does not block, and otherwise leaves it to a thread.

    `on_dropped` gets the number of dropped lines when the reader has caught up.
    """

    def __init__(self, on_dropped: Callable[[int], None]) -> None:
        #: How many lines were dropped since the start.
        self.dropped = 0
        self._on_dropped = on_dropped
        self._reported = 0
        self._waiting = deque[memoryview]()
        self._waiting_bytes = 0
        self._has_writer = False
        self._changed = threading.Condition()
        atexit.register(self.drain)

    def write(self, line: str) -> None:
        """Takes a whole line."""
        data = memoryview(line.encode(sys.stderr.encoding, sys.stderr.errors or "backslashreplace"))
        with self._changed:
            # A terminal reports room even for a single byte, and then blocks until it has taken all.
            while data and not self._waiting and not os.isatty(_STDERR) and _has_room(timeout_ms=0):
                data = data[_write_some(data) :]
            if data and self._waiting_bytes >= MAX_BUFFER_BYTES:
                self.dropped += 1
            elif data:
                self._waiting.append(data)
                self._waiting_bytes += len(data)
            if self._waiting and not self._has_writer:
                # Without a thread, the next line tries again.
                with contextlib.suppress(RuntimeError):
                    threading.Thread(target=self._write_waiting, name="log", daemon=True).start()
                    self._has_writer = True

    def drain(self) -> None:
        """Returns when all lines are written, or when the reader has stopped taking them."""
        with self._changed:
            while self._has_writer and self._changed.wait(_PATIENCE_S):
                pass

    def _write_waiting(self) -> None:
        while True:
            with self._changed:
                self._changed.notify_all()
                if not self._waiting and self.dropped == self._reported:
                    self._has_writer = False
                    return
                data, unreported = self._waiting[0] if self._waiting else None, self.dropped - self._reported
            if data is None:
                self._reported += unreported
                self._on_dropped(unreported)
            else:
                _has_room(timeout_ms=None)
                self._take(_write_some(data))

    def _take(self, size: int) -> None:
        with self._changed:
            self._waiting_bytes -= size
            if rest := self._waiting.popleft()[size:]:
                self._waiting.appendleft(rest)


def _has_room(timeout_ms: int | None) -> bool:
    """Whether a write of PIPE_BUF bytes ends at once, with or without an error."""
    poll = select.poll()
    poll.register(_STDERR, select.POLLOUT)
    return bool(poll.poll(timeout_ms))


def _write_some(data: memoryview) -> int:
    """Returns how many bytes are written or lost. There is nowhere to report an error."""
    try:
        # A file gets the line in one piece, since other processes may append to it.
        is_whole = len(data) <= select.PIPE_BUF or stat.S_ISREG(os.fstat(_STDERR).st_mode)
        return os.write(_STDERR, data if is_whole else data[: select.PIPE_BUF])
    except BlockingIOError:
        return 0
    except OSError:
        return len(data)
