"""The fork server from which tests start the `relay` commands of the working tree."""

import os
import pkgutil
import sys
import tempfile
from pathlib import Path

from relay.__main__ import main
from relay.cli.commands import ENTRIES
from relay.config import load
from relay.database.connection.adapters import adapters, number_parameters
from relay.database.schema.migration import known_migrations
from relay.database.statements import SQL
from relay.engine.fleet import heartbeat
from tests.support import forkserver_core
from tests.support.template_cache import cache_templates

#: The environment variable that sets a forked replica's heartbeat interval. The relay itself does not read it.
HEARTBEAT_VARIABLE = "TESTS_HEARTBEAT_S"
#: The environment variable that specifies a context manager, as MODULE:NAME, to wrap around a forked command.
WRAPPER_VARIABLE = "TESTS_AROUND"
# Preloading hides mistakes in lazy imports. With this variable, each command imports the relay as in production.
_IS_COLD = bool(os.environ.get("RELAY_TEST_COLD"))
_LONG_RUNNING = {name for name, entry in ENTRIES.items() if entry.is_long_running}
# The modules to preload. The OpenTelemetry SDK is excluded because it reads environment variables at import.
MODULES = (
    *(f"relay.cli.{each.import_path.partition(':')[0]}" for each in ENTRIES.values()),
    "relay.cli.main",
    "relay.cli.run_output",
    "relay.cli.streams",
    "relay.operator.trials.ping",
    "relay.runtime.run",
    "relay.runtime.web",
    "relay.web.admin.app",
    "uvloop",
)


_SAMPLE_CONFIGURATION = """{
    "database": {"dsn": "postgresql://postgres@127.0.0.1:5432/relay"},
    "defaults": {"signed": false, "retry": {"base_s": 0.05}},
    "destinations": {"shop": {"url": "http://127.0.0.1:8000/", "topics": ["order.*"]}}
}"""


def _fill_caches() -> None:
    """Does the work that every command would repeat, such as hashing migrations and compiling regular expressions."""
    _ = [migration.checksum for migration in known_migrations()]
    adapters()
    for statement in SQL.values():
        number_parameters(statement)
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "relay.yaml")
        file.write_text(_SAMPLE_CONFIGURATION)
        load(file, {}).resolved_destinations()


def _command() -> None:
    # Replicas import everything at startup anyway, and some tests change their modules below.
    if _IS_COLD and WRAPPER_VARIABLE not in os.environ and not _LONG_RUNNING.intersection(sys.argv):
        for name in [name for name in sys.modules if name.partition(".")[0] == "relay"]:
            del sys.modules[name]
    heartbeat.HEARTBEAT_S = float(os.environ.get(HEARTBEAT_VARIABLE, heartbeat.HEARTBEAT_S))
    with cache_templates(), pkgutil.resolve_name(os.environ.get(WRAPPER_VARIABLE, "contextlib:nullcontext"))():
        main()


if __name__ == "__main__":
    _fill_caches()
    forkserver_core.serve(MODULES, _command)
