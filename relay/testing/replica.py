"""Manages the relay subprocess (replica) that belongs to one test process."""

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
# A test's TRUNCATE of several tables can deadlock with the relay. The relay's statement must time out before
# deadlock_timeout (1 second by default), or PostgreSQL would abort the test's statement.
_STATEMENT_TIMEOUT_S = 0.5
# Secrets are passed in environment variables, because the configuration file does not accept inline passwords.
_DSN_VARIABLE = "OUTBOX_TEST_DSN"
_SECRET_VARIABLE = "OUTBOX_TEST_SECRET"  # noqa: S105 - a variable name, not a secret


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
        # Validate the destinations with `relay sync`, which fails if one is invalid. A running relay would only log the
        # error.
        self._configure(destinations)
        self.migrate()
        run_command(sandbox, self._environment, "sync")
        self._configure({})
        argv = [sys.executable, "-m", "relay", "run"]
        # Hold the database lock, so that another test process cannot truncate the jobs between cleanup and startup.
        with database_lock(dsn):
            delete_orphaned_history(dsn)
            self._process = sandbox.start(argv, log=self._log, env=self._environment, stop_signal=signal.SIGTERM)
            self._wait_for("did not start", lambda line: b'"replica_started"' in line)

    def migrate(self) -> None:
        """Creates the schema, or brings it up to date."""
        run_command(self._sandbox, self._environment, "migrate")

    def serve(self, destinations: Destinations) -> None:
        """Reconfigures the relay to deliver to exactly these destinations, and waits until the change takes effect."""
        if destinations != self._served:
            self._configure(destinations)
            self._process.send_signal(signal.SIGHUP)
            self._wait_for("did not load its destinations", _is_config_applied)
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
        # Replace the file atomically, because the relay may reread it at any time.
        temporary = self._sandbox.path / "next.yaml"
        temporary.write_text(json.dumps(configuration))
        temporary.replace(self._sandbox.path / "relay.yaml")

    def _wait_for(self, failure_text: str, is_expected: Callable[[bytes], bool]) -> None:
        deadline_s = time.monotonic() + _TIMEOUT_S
        while not any(map(is_expected, self._new_lines())):
            if self._process.poll() is not None or time.monotonic() > deadline_s:
                raise RelayError(f"relay run {failure_text}: {log_tail(self._log)}")
            time.sleep(_POLL_S)

    def _new_lines(self) -> list[bytes]:
        with self._log.open("rb") as log:
            log.seek(self._read_bytes)
            complete, newline, _ = log.read().rpartition(b"\n")
        self._read_bytes += len(complete) + len(newline)
        return complete.splitlines()


def _is_config_applied(line: bytes) -> bool:
    return b'"configuration_read"' in line and bool(json.loads(line)["changed"])
