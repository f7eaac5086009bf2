"""Receives SIGTERM and SIGINT, and ends the process within the grace period even if something hangs.

The watchdog runs in its own threads, because a file read, a DNS lookup or a full pipe can block the event loop. The
threads also outlive the loop, which can hang on close while it waits for a DNS lookup that cannot be canceled.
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
# Exit this long before the grace period ends, because the platform started its timer before it sent the signal.
_MARGIN_S = 1.0
# The time allowed to close connections and exit when there are no delivery outcomes left to write.
_EXIT_TIMEOUT_S = 2.0
_LOG_TIMEOUT_S = 0.2
# The exit code of an `--until-idle` run that hangs. It is the same as for a database that could not be served.
_UNFINISHED = 3


class Watchdog:
    """A context manager around a replica's lifetime. Takes over SIGTERM and SIGINT until the process exits.

    Before `forward_to` is called, a signal ends the process with code 0. After the context has exited, a signal no
    longer changes the exit code. If `limit_s` is given and no signal arrives within that time, the grace period begins
    anyway, and a forced exit then counts as a failure.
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
        # Threads that started earlier, such as a monitoring agent's, may still get the signals, so forward those.
        for number in _SIGNALS:
            self._loop.add_signal_handler(number, signal.pthread_kill, cast("int", receiver.ident), number)
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if self._exit_code is None:
            self._exit_code = _exit_code(error)
        self._nothing_to_write.set()

    def forward_to(self, stop: Callable[[signal.Signals], None]) -> None:
        """Forwards later signals to `stop` in the event loop, and allows the full grace period for shutdown."""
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
            # Raising SystemExit in the event loop cancels startup, which unwinds its context managers cleanly.
            sys.exit(0)
        self._stop(number)

    def _watch(self) -> None:
        # Ignore `limit_s` during startup, which has its own timeouts. A forced exit would lose the startup error.
        while not self._signalled.wait(self._limit_s) and self._stop is None:
            pass
        deadline_s = time.monotonic() + self._grace_s - _MARGIN_S
        try:
            if self._nothing_to_write.wait(deadline_s - time.monotonic()):
                time.sleep(max(0.0, min(_EXIT_TIMEOUT_S, deadline_s - time.monotonic())))
            else:
                if not self._signalled.is_set():
                    self._exit_code = _UNFINISHED
                # The event is logged in a thread of its own, since logging itself may be blocked.
                report = threading.Thread(target=self._report, daemon=True)
                report.start()
                report.join(_LOG_TIMEOUT_S)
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
