"""Logging never blocks the process when nothing reads the log, and dropped lines are counted."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from relay.telemetry.log_stream import MAX_BUFFER_BYTES
from tests.support.waiting import WAIT_TIMEOUT_S

PROGRAM = """
import os
os.set_blocking(2, {blocking})
from relay.telemetry import configure_logging, event, log
configure_logging("info", "json")
for number in range({lines}):
    event(30, "line", number=number, text="x" * {size})
print(log.LOG_STREAM.dropped, flush=True)
"""


@contextmanager
def logging(lines: int, size: int, *, blocking: bool = True) -> Iterator[tuple[subprocess.Popen[str], int]]:
    """Yields a process that has logged `lines` lines to an unread pipe, and the number of lines it dropped."""
    argv = [sys.executable, "-c", PROGRAM.format(lines=lines, size=size, blocking=blocking)]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process, int(process.stdout.readline())
        finally:
            process.kill()


@pytest.mark.parametrize(("size", "blocking"), [(1_000, True), (10_000, False)])
def test_lines_beyond_the_buffer_are_dropped_whole_and_counted(size: int, blocking: bool) -> None:  # noqa: FBT001
    lines = 2 * MAX_BUFFER_BYTES // size
    with logging(lines, size, blocking=blocking) as (process, dropped):
        *written, last = map(json.loads, process.stderr)
    assert 0 < dropped < lines * 0.6
    assert [each["number"] for each in written] == list(range(lines - dropped))
    assert (last["event"], last["lines"]) == ("log_lines_dropped", dropped)


def test_process_exits_even_if_its_log_is_never_read() -> None:
    with logging(200, 1_000) as (process, dropped):
        assert (process.wait(WAIT_TIMEOUT_S), dropped) == (0, 0)


def test_logging_to_an_unread_terminal_does_not_block_the_process() -> None:
    argv = [sys.executable, "-c", PROGRAM.format(lines=200, size=3_000, blocking=True)]
    reader, terminal = os.openpty()
    try:
        subprocess.run(argv, stdout=subprocess.DEVNULL, stderr=terminal, timeout=WAIT_TIMEOUT_S, check=True)
        assert b'"event"' in os.read(reader, 1_000)
    finally:
        os.close(reader)
        os.close(terminal)
