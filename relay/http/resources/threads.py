"""A thread pool for calls that may hang. Threads are reused, because starting one costs more CPU than a DNS lookup."""

import queue
import threading
from collections.abc import Callable

IDLE_TIMEOUT_S = 5.0  # an idle thread exits after this time


class DaemonThreadPool:
    """An unbounded thread pool: each call gets an idle thread or a new one, so calls never queue.

    Unlike `ThreadPoolExecutor`, it uses daemon threads, so that the process can exit while a call hangs.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        # One queue per idle thread. Threads are reused in LIFO order, so that surplus threads time out after a burst.
        self._idle: dict[queue.SimpleQueue[Callable[[], None]], None] = {}
        self._lock = threading.Lock()

    def start(self, call: Callable[[], None]) -> None:
        """Starts `call` on an idle thread or a new one, without waiting for it. `call` must not raise.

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
