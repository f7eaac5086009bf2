"""The replica of one test process."""

import json
import signal
import sys
import time
from collections.abc import Callable, Mapping
from typing import Any

from relay.errors import RelayError
from relay.local.commands import relay_environment, run_command
from relay.local.sandbox import Sandbox, log_tail
from relay.testing.database import Destinations, database_lock, delete_orphaned_history, normalize_destinations
from relay.testing.endpoints import KEY, KEY_VARIABLE

_TIMEOUT_S = 60.0
_POLL_S = 0.005
# A TRUNCATE of several tables can deadlock with the replica. The replica must give up first: after deadlock_timeout, a
# second by default, PostgreSQL would end the test's statement.
_STATEMENT_TIMEOUT_S = 0.5
# The configuration accepts a password only by reference.
_DSN_VARIABLE = "OUTBOX_TEST_DSN"
_SECRET_VARIABLE = "OUTBOX_TEST_SECRET"  # noqa: S105 - a name


class Replica:
    """Migrates the database and runs `relay run`, at first without destinations. Raises RelayError if that fails."""

    def __init__(
        self,
        sandbox: Sandbox,
        dsn: str,
        secret: str,
        url: str,
        destinations: Destinations,
        endpoints: Mapping[str, Any],
    ) -> None:
        self._sandbox = sandbox
        self._url = url
        self._endpoints = endpoints
        self._environment = relay_environment(
            sandbox, **{_DSN_VARIABLE: dsn, _SECRET_VARIABLE: secret, KEY_VARIABLE: KEY}
        )
        self._log = sandbox.path / "relay.log"
        self._read_bytes = 0
        self._served: Destinations = {}
        # `sync` refuses invalid destinations at once; a running replica would only log them.
        self._configure(destinations)
        self.migrate()
        run_command(sandbox, self._environment, "sync")
        self._configure({})
        argv = [sys.executable, "-m", "relay", "run"]
        # During the turn, no test of another process truncates the jobs again.
        with database_lock(dsn):
            delete_orphaned_history(dsn)
            self._process = sandbox.start(argv, log=self._log, env=self._environment, stop_signal=signal.SIGTERM)
            self._wait_for("did not start", lambda line: b'"replica_started"' in line)

    def migrate(self) -> None:
        """Creates the schema, or brings it up to date."""
        run_command(self._sandbox, self._environment, "migrate")

    def serve(self, destinations: Destinations) -> None:
        """Returns when the replica delivers to these destinations, and claims no job of any other."""
        if destinations != self._served:
            self._configure(destinations)
            self._process.send_signal(signal.SIGHUP)
            self._wait_for("did not load its destinations", _is_applied)
            self._served = destinations

    def _configure(self, destinations: Destinations) -> None:
        configuration = {
            "database": {"dsn": {"env": _DSN_VARIABLE}, "statement_timeout_s": _STATEMENT_TIMEOUT_S},
            "defaults": {"retry": {"base_s": 0.1, "cap_s": 1}},
            "destinations": {
                name: {"url": f"{self._url}/{name}", "secrets": [{"env": _SECRET_VARIABLE}], **settings}
                for name, settings in normalize_destinations(destinations).items()
            },
            **({"endpoints": self._endpoints} if self._endpoints else {}),
        }
        # The replica also reads the file on its own, and must not find half of it.
        written = self._sandbox.path / "next.yaml"
        written.write_text(json.dumps(configuration))
        written.replace(self._sandbox.path / "relay.yaml")

    def _wait_for(self, otherwise: str, expected: Callable[[bytes], bool]) -> None:
        give_up = time.monotonic() + _TIMEOUT_S
        while not any(map(expected, self._new_lines())):
            if self._process.poll() is not None or time.monotonic() > give_up:
                raise RelayError(f"relay run {otherwise}: {log_tail(self._log)}")
            time.sleep(_POLL_S)

    def _new_lines(self) -> list[bytes]:
        with self._log.open("rb") as log:
            log.seek(self._read_bytes)
            complete, newline, _ = log.read().rpartition(b"\n")
        self._read_bytes += len(complete) + len(newline)
        return complete.splitlines()


def _is_applied(line: bytes) -> bool:
    return b'"configuration_read"' in line and bool(json.loads(line)["changed"])
