"""Receives SIGTERM and SIGINT, and ends the process within the grace period whatever hangs.

Its threads do not depend on the event loop, which a file, a name look-up or a full pipe can block. They also
outlive the loop, which waits for its own threads when it closes: a name look-up cannot be cancelled.
"""

import asyncio
import contextlib
import logging
import math
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from typing import Self, cast

from relay.rules.grace_period import SIGNAL_DEBOUNCE_S
from relay.telemetry import event
from relay.telemetry.log import LOG_STREAM

_SIGNALS = (signal.SIGTERM, signal.SIGINT)
# The process ends this long before the grace period does, since the platform began to count before it sent the signal.
_MARGIN_S = 1.0
# How long a process with nothing left to write may take to close its connections and exit.
_EXIT_S = 2.0
_LOG_S = 0.2
# The exit code of a run that hangs: as for a database that it could not serve.
_UNFINISHED = 3


class Watchdog:
    """A context around a replica's start, run and stop. It takes over the two signals for the rest of the process.

    Until `forward_to`, a signal ends the process with code 0. After the context, a signal changes no exit code.
    The grace period also begins without a signal, after `limit_s`. A process that is cut off then has failed.
    """

    def __init__(self, grace_s: float, limit_s: float | None = None) -> None:
        self._grace_s, self._limit_s = grace_s, limit_s
        self._loop = asyncio.get_running_loop()
        self._stop: Callable[[signal.Signals], None] | None = None
        self._exit_code: int | None = None
        self._signalled = threading.Event()
        self._nothing_to_write = threading.Event()
        self._nothing_to_write.set()

    def __enter__(self) -> Self:
        # Later threads inherit the mask, so only `sigwait` gets the signals.
        signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        receiver = threading.Thread(target=self._receive, name="signals", daemon=True)
        receiver.start()
        threading.Thread(target=self._watch, name="watchdog", daemon=True).start()
        # An older thread, such as that of a monitoring agent, has not blocked them.
        for number in _SIGNALS:
            self._loop.add_signal_handler(number, signal.pthread_kill, cast("int", receiver.ident), number)
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if self._exit_code is None:
            self._exit_code = _exit_code(error)
        self._nothing_to_write.set()

    def forward_to(self, stop: Callable[[signal.Signals], None]) -> None:
        """Calls `stop` in the event loop for each further signal, and allows the context the whole grace period."""
        self._stop = stop
        self._nothing_to_write.clear()

    def _receive(self) -> None:
        first_s = -math.inf
        while True:
            number = signal.Signals(signal.sigwait(_SIGNALS))
            if first_s == -math.inf:
                first_s = time.monotonic()
            elif time.monotonic() - first_s < SIGNAL_DEBOUNCE_S:
                continue
            self._signalled.set()
            with contextlib.suppress(RuntimeError):  # the event loop has been closed
                self._loop.call_soon_threadsafe(self._handle, number)

    def _handle(self, number: signal.Signals) -> None:
        if self._exit_code is not None:
            return
        if self._stop is None:
            self._exit_code = 0
            # Exits from the event loop, which cancels the start and so closes its contexts in order.
            sys.exit(0)
        self._stop(number)

    def _watch(self) -> None:
        # The start has time limits of its own, and its error must not be lost.
        while not self._signalled.wait(self._limit_s) and self._stop is None:
            pass
        deadline_s = time.monotonic() + self._grace_s - _MARGIN_S
        try:
            if self._nothing_to_write.wait(deadline_s - time.monotonic()):
                time.sleep(max(0.0, min(_EXIT_S, deadline_s - time.monotonic())))
            else:
                if not self._signalled.is_set():
                    self._exit_code = _UNFINISHED
                # The event is logged in a thread of its own, since the log may be what hangs.
                report = threading.Thread(target=self._report, daemon=True)
                report.start()
                report.join(_LOG_S)
        finally:
            os._exit(self._exit_code or 0)

    def _report(self) -> None:
        event(logging.WARNING, "stop_cut_off", termination_grace_s=self._grace_s)
        if self._exit_code == _UNFINISHED:
            event(logging.ERROR, "run_cut_off")
        LOG_STREAM.drain()


def _exit_code(error: BaseException | None) -> int:
    """Returns the code with which Python exits after `error`."""
    if isinstance(error, SystemExit) and isinstance(error.code, int):
        return error.code
    return 0 if error is None else 1
