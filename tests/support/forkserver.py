"""The fork server from which tests start the `relay` commands of the working tree."""

import os
import pkgutil

from relay.__main__ import main
from relay.cli.commands import ENTRIES
from relay.engine.fleet import heartbeat
from tests.support import forkserver_core

#: The environment variable that sets a forked replica's heartbeat interval. The relay itself does not read it.
HEARTBEAT_VARIABLE = "TESTS_HEARTBEAT_S"
#: The environment variable that specifies a context manager, as MODULE:NAME, to wrap around a forked command.
WRAPPER_VARIABLE = "TESTS_AROUND"
# The modules to preload. The OpenTelemetry SDK is excluded because it reads environment variables at import.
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
