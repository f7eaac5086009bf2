"""The process from which the tests fork the `relay` commands of this tree."""

import os
import pkgutil

from relay.__main__ import main
from relay.cli.commands import ENTRIES
from relay.engine.fleet import heartbeat
from tests.support import forkserver_core

#: The variable that sets the pause between a forked replica's heartbeats. The relay itself does not read it.
HEARTBEAT_VARIABLE = "TESTS_HEARTBEAT_S"
#: The variable that names a context manager, as MODULE:NAME, inside of which a forked command runs.
WRAPPER_VARIABLE = "TESTS_AROUND"
# The OpenTelemetry SDK is not among them, because it reads its variables when it is imported.
MODULES = (
    *(f"relay.cli.{each.import_path.partition(':')[0]}" for each in ENTRIES.values()),
    "relay.cli.main",
    "relay.cli.run_output",
    "relay.operator.trials.ping",
    "relay.runtime.run",
    "relay.runtime.web",
    "relay.web.admin.app",
    "uvloop",
)


def _command() -> None:
    heartbeat.HEARTBEAT_S = float(os.environ.get(HEARTBEAT_VARIABLE, heartbeat.HEARTBEAT_S))
    with pkgutil.resolve_name(os.environ.get(WRAPPER_VARIABLE, "contextlib:nullcontext"))():
        main()


if __name__ == "__main__":
    forkserver_core.serve(MODULES, _command)
