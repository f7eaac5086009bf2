"""Sets up the standard streams to tolerate closed descriptors, full or broken pipes, and non-UTF-8 encodings."""

import codecs
import errno
import io
import json
import os
import select
import sys
from typing import TextIO

from relay.errors import OutputError


class _BlockingFile(io.FileIO):
    """A file whose writes block while the pipe is full, even if another process has made the pipe non-blocking."""

    def write(self, data: object) -> int:
        """Writes `data`, waiting until the descriptor is writable if necessary."""
        while True:
            written: int | None = super().write(data)  # type: ignore[arg-type]
            if written is not None:
                return written
            select.select([], [self], [])


class _StdoutFile(_BlockingFile):
    """Standard output, with write errors converted to OutputError."""

    def write(self, data: object) -> int:
        """Writes `data`. On the first error, raises OutputError and redirects all remaining output to /dev/null."""
        try:
            return super().write(data)
        except OSError as error:
            with open(os.devnull, "wb") as null:  # noqa: PTH123 - os.devnull is a device, so pathlib adds nothing
                os.dup2(null.fileno(), self.fileno())
            message = f"cannot write to standard output: {os.strerror(error.errno or 0)}"
            raise OutputError(message, broken_pipe=error.errno == errno.EPIPE) from error


class _StderrFile(_BlockingFile):
    """Standard error; write errors are ignored, because there is nowhere to report them."""

    def write(self, data: object) -> int:
        """Writes `data`, or discards it if the write fails."""
        try:
            return super().write(data)
        except OSError:
            return len(memoryview(data))  # type: ignore[arg-type]


def prepare() -> None:
    """Replaces the standard streams with wrappers that handle write errors and encoding errors.

    A closed stream is reopened on /dev/null. Otherwise a socket could get descriptor 0, 1 or 2, and libuv would abort
    the process when closing that socket.
    Characters that the stream's encoding cannot represent are written as \\uXXXX, which is also valid in JSON.
    """
    for fd in (0, 1, 2):
        try:
            os.fstat(fd)
        except OSError:
            # os.open returns the lowest free descriptor, which is `fd`. Standard output is reopened read-only, so that
            # writes to it still fail.
            os.open(os.devnull, os.O_RDWR if fd == 2 else os.O_RDONLY)
    codecs.register_error("relay", _escape_unencodable)
    sys.stdin = sys.stdin or io.TextIOWrapper(io.BufferedReader(io.FileIO(0, closefd=False)))
    sys.stdout = _text_stream(_StdoutFile(1, "w", closefd=False), sys.stdout)
    sys.stderr = _text_stream(_StderrFile(2, "w", closefd=False), sys.stderr)


def _text_stream(raw: io.FileIO, original: TextIO | None) -> io.TextIOWrapper:
    encoding = getattr(original, "encoding", None) or "utf-8"
    return io.TextIOWrapper(io.BufferedWriter(raw), encoding=encoding, errors="relay", line_buffering=True)


def _escape_unencodable(error: UnicodeError) -> tuple[str, int]:
    if not isinstance(error, UnicodeEncodeError):
        raise error
    return json.dumps(error.object[error.start : error.end])[1:-1], error.end
