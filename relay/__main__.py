"""The `relay` command, also run as `python -m relay`."""

import gc
import signal
import sys

if not hasattr(signal, "SIGHUP"):
    sys.exit("relay: the relay needs Linux or macOS: on Windows, run it in WSL 2 or Docker")

# A signal that arrives during the imports stays pending until the command has set its handlers.
DEFERRED_SIGNALS = frozenset({signal.SIGTERM, signal.SIGINT, signal.SIGHUP})


def main() -> None:
    """Runs the command line and ends the process with its exit code."""
    signal.pthread_sigmask(signal.SIG_BLOCK, DEFERRED_SIGNALS)
    try:
        # Imports and deliveries leave nothing for the collector. At the default, 700, it takes a seventh of the time
        # of the imports, and 4 % of the CPU time of a busy replica.
        gc.set_threshold(10_000)
        # httpx would import its own command line, with rich and pygments, wherever these are installed.
        sys.modules.setdefault("httpx._main", None)  # type: ignore[arg-type]
        from relay.cli import streams  # noqa: PLC0415

        streams.prepare()
        from relay.cli import main as cli  # noqa: PLC0415

        cli.invoke()
    except KeyboardInterrupt:
        print("relay: interrupted", file=sys.stderr)
        sys.exit(128 + signal.SIGINT)
    finally:
        # A late signal must not change the exit code: the closed event loop has removed its handlers, and blocking the
        # signals would not reach a thread that is still ending.
        for number in DEFERRED_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        # The interpreter's last collections would visit every object of every module.
        gc.freeze()


if __name__ == "__main__":
    main()
