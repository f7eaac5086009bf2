"""`make dev`: a local development environment that runs PostgreSQL and a receiver on fixed ports until Ctrl-C.

A second database, with its own replica and dashboard, shows an example incident; see `devenv_incident.py`.

`python -m relay.local.devenv psql [ARGUMENT...]` (`make psql`) connects psql to the running server.
"""

import os
import signal
import socket
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from relay.errors import RelayError
from relay.local.devenv_incident import run_incident
from relay.local.listen import Behavior, Listener
from relay.local.postgres import Postgres, find_binaries, unset_libpq_variables
from relay.local.sandbox import Sandbox

#: Below 32768, to avoid the ephemeral ports that the system assigns to outgoing connections.
POSTGRES_PORT = 24320
RECEIVER_PORT = 8099
DATABASE = "shop"
INCIDENT_DATABASE = "incident"
DSN = f"postgresql://postgres@127.0.0.1:{POSTGRES_PORT}/{DATABASE}"


def run_devenv() -> int:
    """Runs PostgreSQL and the receiver until SIGINT or SIGTERM, and returns the exit code."""
    for signum in (signal.SIGINT, signal.SIGTERM):
        signal.signal(signum, signal.default_int_handler)
    try:
        _require_free(POSTGRES_PORT)
        _require_free(RECEIVER_PORT)
        with (
            Listener(RECEIVER_PORT, Behavior(refuse=b'"refuse"')) as receiver,
            Sandbox() as sandbox,
            Postgres(sandbox, port=POSTGRES_PORT) as postgres,
            ExitStack() as optional,
        ):
            postgres.create_database(DATABASE)
            print(f"PostgreSQL {DSN}\nreceiver   {receiver.url}\npress Ctrl-C to stop both", flush=True)
            with _serve_in_background(receiver):
                print(_start_incident(sandbox, postgres, optional), flush=True)
            receiver.run()
    except KeyboardInterrupt:
        return 0
    except (OSError, RelayError) as error:
        print(error, file=sys.stderr)
    return 1


@contextmanager
def _serve_in_background(receiver: Listener) -> Iterator[None]:
    """Runs the receiver in a background thread, so that it can respond while the main thread is busy."""
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    try:
        yield
    finally:
        receiver.shutdown()


def _start_incident(sandbox: Sandbox, postgres: Postgres, stack: ExitStack) -> str:
    """Starts the example incident. Returns a message with its dashboard URL, or with the reason why it was skipped."""
    try:
        dashboard = stack.enter_context(run_incident(sandbox, postgres.create_database(INCIDENT_DATABASE)))
    except RelayError as error:
        return f"skipped the example incident: {error}"
    return f"example    {dashboard.url}\n           log in with the token {dashboard.token}"


def _require_free(port: int) -> None:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError as error:
        raise RelayError(
            f"cannot listen on 127.0.0.1:{port}: {os.strerror(error.errno or 0)}; find the program that is using the "
            f"port with `lsof -i :{port}` and stop it"
        ) from error


def psql(*arguments: str) -> None:
    """Replaces this process with psql, connected to the database of `make dev`."""
    program = str(find_binaries() / "psql")
    os.execv(program, [program, DSN, *arguments])  # noqa: S606 - runs no shell, and the arguments are the user's own


def main() -> None:
    """Runs psql if the first argument is `psql`, and the development environment otherwise."""
    sys.set_lazy_imports("normal")  # overrides PYTHON_LAZY_IMPORTS, as `relay.__main__` does
    unset_libpq_variables()
    if sys.argv[1:2] == ["psql"]:
        psql(*sys.argv[2:])
    sys.exit(run_devenv())


if __name__ == "__main__":
    main()
