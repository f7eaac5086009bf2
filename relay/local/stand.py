"""`make stand`: runs a PostgreSQL and a receiver at fixed addresses until Ctrl-C, to try the relay with.

`python -m relay.local.stand psql [ARGUMENT...]` (`make psql`) runs psql with that PostgreSQL.
"""

import os
import signal
import sys

from relay.errors import RelayError
from relay.local.listen import Behaviour, Listener
from relay.local.postgres import Postgres, find_binaries, unset_libpq_variables
from relay.local.sandbox import Sandbox

POSTGRES_PORT = 54320
RECEIVER_PORT = 8099
DATABASE = "shop"
DSN = f"postgresql://postgres@127.0.0.1:{POSTGRES_PORT}/{DATABASE}"


def stand() -> int:
    """Runs both until SIGINT or SIGTERM, and returns the exit code."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    try:
        with (
            Listener(RECEIVER_PORT, Behaviour(refuse=b'"refuse"')) as receiver,
            Sandbox() as sandbox,
            Postgres(sandbox, port=POSTGRES_PORT) as postgres,
        ):
            postgres.create_database(DATABASE)
            print(f"PostgreSQL {DSN}\nreceiver   {receiver.url}\nCtrl-C ends both", flush=True)
            receiver.run()
    except KeyboardInterrupt:
        return 0
    except (OSError, RelayError) as error:
        print(
            f"cannot serve at 127.0.0.1:{POSTGRES_PORT} and 127.0.0.1:{RECEIVER_PORT}: {error}\n"
            "if an address is in use, stop the process that uses it, such as another `make stand`",
            file=sys.stderr,
        )
    return 1


def psql(*arguments: str) -> None:
    """Replaces this process with psql, connected to the database of `make stand`."""
    program = str(find_binaries() / "psql")
    os.execv(program, [program, DSN, *arguments])  # noqa: S606 - no shell, and no arguments from outside


def main() -> None:
    """Runs the stand, or psql, as the arguments say."""
    unset_libpq_variables()
    if sys.argv[1:2] == ["psql"]:
        psql(*sys.argv[2:])
    sys.exit(stand())


if __name__ == "__main__":
    main()
