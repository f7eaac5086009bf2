"""The watchdog terminates a process that hangs after a stop signal or its time limit, with the right exit code."""

import signal
import subprocess
import sys

import pytest

from tests.support.waiting import WAIT_TIMEOUT_S

# The grace period is shorter than any that the configuration allows.
PROGRAM = """
import asyncio, sys, threading
from relay.runtime.watchdog import Watchdog
from relay.telemetry import configure_logging, event

forever = threading.Event().wait
configure_logging("info", "json")
{before}

async def main():
    with Watchdog(1.3) as watchdog:
        stopping = asyncio.Event()
        watchdog.forward_to(lambda number: stopping.set())
        {body}

asyncio.run(main())
"""
READY = "print(flush=True)"


def stopped(body: str, before: str = "") -> tuple[int, str]:
    """Runs `body` under the watchdog and sends SIGTERM after its first output line. Returns the exit code and log."""
    argv = [sys.executable, "-c", PROGRAM.format(body=body, before=before)]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            process.stdout.readline()
            process.send_signal(signal.SIGTERM)
            return process.wait(WAIT_TIMEOUT_S), process.stderr.read()
        finally:
            process.kill()


def test_watchdog_terminates_a_process_whose_event_loop_is_blocked() -> None:
    code, log = stopped(f"{READY}; forever()")
    assert code == 0
    assert '"event": "stop_cut_off"' in log


def test_watchdog_terminates_a_process_whose_log_is_never_read() -> None:
    code, _ = stopped(f"{READY}; event(30, 'long', text='x' * 2**21); forever()")
    assert code == 0


@pytest.mark.parametrize(("failure", "expected"), [("sys.exit(3)", 3), ("1 / 0", 1)])
def test_failed_process_stuck_on_a_thread_keeps_its_exit_code(failure: str, expected: int) -> None:
    loop = "asyncio.get_running_loop()"
    code, log = stopped(f"{loop}.run_in_executor(None, forever); {loop}.call_soon(lambda: {READY}); {failure}")
    assert code == expected
    assert "stop_cut_off" not in log


def test_signal_delivered_to_a_preexisting_thread_causes_a_graceful_shutdown() -> None:
    before = "import signal; agent = threading.Thread(target=forever, daemon=True); agent.start()"
    body = "signal.pthread_kill(agent.ident, signal.SIGINT); await stopping.wait(); event(20, 'drained')"
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM.format(body=body, before=before).replace("Watchdog(1.3)", "Watchdog(60)")],
        capture_output=True,
        text=True,
        timeout=WAIT_TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0
    assert '"event": "drained"' in done.stderr


def test_run_that_hangs_past_its_time_limit_exits_with_3() -> None:
    program = PROGRAM.format(body="forever()", before="").replace("Watchdog(1.3)", "Watchdog(1.3, 0.1)")
    argv = [sys.executable, "-c", program]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=WAIT_TIMEOUT_S, check=False)
    assert done.returncode == 3
    assert '"event": "run_cut_off"' in done.stderr
