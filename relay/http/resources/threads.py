"""Threads for calls that may hang. To start a thread takes more CPU time than to look up a name, so they are reused."""

import queue
import threading
from collections.abc import Callable

IDLE_TIMEOUT_S = 5.0  # a thread without work ends after this time


class DaemonThreadPool:
    """Gives each call an idle thread or a new one, so no call waits for another.

    Unlike those of `concurrent.futures` they are daemon threads, so that the process can exit while one hangs.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        # The inboxes of the idle threads. The last one is reused first, so the surplus threads of a burst end.
        self._idle: dict[queue.SimpleQueue[Callable[[], None]], None] = {}
        self._lock = threading.Lock()

    def start(self, call: Callable[[], None]) -> None:
        """Start `call` on an idle thread or a new one, without waiting for it. `call` must not raise.

        Raises RuntimeError if a new thread is needed and cannot be started.
        """
        with self._lock:
            if self._idle:
                inbox, _ = self._idle.popitem()
                inbox.put(call)
                return
        threading.Thread(target=self._work, args=(call,), name=self._name, daemon=True).start()

    def _work(self, call: Callable[[], None] | None) -> None:
        inbox: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        while call is not None:
            call()
            call = self._next_call(inbox)

    def _next_call(self, inbox: queue.SimpleQueue[Callable[[], None]]) -> Callable[[], None] | None:
        with self._lock:
            self._idle[inbox] = None
        try:
            return inbox.get(timeout=IDLE_TIMEOUT_S)
        except queue.Empty:
            with self._lock:
                self._idle.pop(inbox, None)
            return None if inbox.empty() else inbox.get()
