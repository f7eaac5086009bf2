"""The threads for DNS lookups are reused, and exit when they are idle."""

import queue
import threading

import pytest

from relay.http.resources import threads
from relay.http.resources.threads import DaemonThreadPool


def test_consecutive_calls_reuse_threads() -> None:
    workers, ran = DaemonThreadPool("test"), queue.SimpleQueue()
    seen = set()
    for _ in range(200):
        workers.start(lambda: ran.put(threading.current_thread()))
        seen.add(ran.get(timeout=30))
    assert len(seen) < 100


def test_no_call_is_lost_while_an_idle_thread_is_exiting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(threads, "IDLE_TIMEOUT_S", 0.00005)
    workers, ran, seen = DaemonThreadPool("test"), queue.SimpleQueue(), set()
    for _ in range(500):
        workers.start(lambda: ran.put(threading.current_thread()))
        seen.add(ran.get(timeout=30))
    for thread in seen:
        thread.join(30)
    assert not any(thread.is_alive() for thread in seen)
