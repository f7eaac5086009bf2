"""Makes the standard streams usable if they are closed, full, without a reader, or not in UTF-8."""

import codecs
import errno
import io
import json
import os
import select
import sys
from typing import TextIO

from relay.errors import OutputError


class _Patient(io.FileIO):
    """A stream that waits for its reader, also if another process has made their common pipe non-blocking."""

    def write(self, data: object) -> int:
        """Writes like a blocking FileIO."""
        while True:
            written: int | None = super().write(data)  # type: ignore[arg-type]
            if written is not None:
                return written
            select.select([], [self], [])


class _Output(_Patient):
    """Standard output; a write error is a RelayError."""

    def write(self, data: object) -> int:
        """Writes like FileIO. Raises OutputError once, and then discards everything, including what is buffered."""
        try:
            return super().write(data)
        except OSError as error:
            with open(os.devnull, "wb") as null:  # noqa: PTH123 - a device
                os.dup2(null.fileno(), self.fileno())
            sentence = f"cannot write to standard output: {os.strerror(error.errno or 0)}"
            raise OutputError(sentence, broken_pipe=error.errno == errno.EPIPE) from error


class _Errors(_Patient):
    """Standard error; write errors are ignored, because there is nowhere to report them."""

    def write(self, data: object) -> int:
        """Writes like FileIO, and discards what cannot be written."""
        try:
            return super().write(data)
        except OSError:
            return len(memoryview(data))  # type: ignore[arg-type]


def prepare() -> None:
    """Replaces closed streams and sets how text is encoded.

    A closed stream is replaced by /dev/null: if a socket got its number, libuv would abort the process on closing it.
    Characters that the encoding lacks are written as \\uXXXX, which is also valid in JSON.
    """
    for number in (0, 1, 2):
        try:
            os.fstat(number)
        except OSError:
            # os.open returns the lowest free number: this one. A closed standard output stays unwritable.
            os.open(os.devnull, os.O_RDWR if number == 2 else os.O_RDONLY)
    codecs.register_error("relay", _escaped)
    sys.stdin = sys.stdin or io.TextIOWrapper(io.BufferedReader(io.FileIO(0, closefd=False)))
    sys.stdout = _text(_Output(1, "w", closefd=False), sys.stdout)
    sys.stderr = _text(_Errors(2, "w", closefd=False), sys.stderr)


def _text(raw: io.FileIO, original: TextIO | None) -> io.TextIOWrapper:
    encoding = getattr(original, "encoding", None) or "utf-8"
    return io.TextIOWrapper(io.BufferedWriter(raw), encoding=encoding, errors="relay", line_buffering=True)


def _escaped(error: UnicodeError) -> tuple[str, int]:
    if not isinstance(error, UnicodeEncodeError):
        raise error
    return json.dumps(error.object[error.start : error.end])[1:-1], error.end
