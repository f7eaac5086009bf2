"""The `relay` command, also run as `python -m relay`."""

import gc
import os
import signal
import sys

if not hasattr(signal, "SIGHUP"):
    sys.exit("relay: the relay needs Linux or macOS: on Windows, run it in WSL 2 or Docker")

# These signals are blocked during imports, and stay pending until the command has installed its handlers.
DEFERRED_SIGNALS = frozenset({signal.SIGTERM, signal.SIGINT, signal.SIGHUP})


def main() -> None:
    """Runs the command line and ends the process with its exit code."""
    signal.pthread_sigmask(signal.SIG_BLOCK, DEFERRED_SIGNALS)
    # The relay may inherit PYTHON_LAZY_IMPORTS=all from an application. Libraries rely on the side effects of imports.
    sys.set_lazy_imports("normal")
    # Finding pydantic's plugins reads the metadata of every installed package. Any plugin there is the application's.
    os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")
    try:
        # Imports and deliveries create no cyclic garbage. Collections at the default threshold would only waste CPU
        # time. runtime/garbage.py bounds other garbage.
        gc.set_threshold(10_000)
        # Stop httpx from importing its own CLI, which loads rich and pygments if they are installed.
        sys.modules.setdefault("httpx._main", None)  # type: ignore[arg-type]
        from relay.cli import streams  # noqa: PLC0415

        streams.prepare()
        from relay.cli import main as cli  # noqa: PLC0415

        cli.invoke()
    except KeyboardInterrupt:
        print("relay: interrupted", file=sys.stderr)
        sys.exit(128 + signal.SIGINT)
    finally:
        # Ignore late signals so that they cannot change the exit code. The closed event loop has removed its handlers,
        # and blocking the signals here would not affect other threads that are still exiting.
        for number in DEFERRED_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        # Speed up the exit: the final garbage collections would otherwise traverse every object in every module.
        gc.freeze()


if __name__ == "__main__":
    main()
