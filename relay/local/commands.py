"""Runs relay commands as subprocesses, using the configuration file in a sandbox."""

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import relay
from relay.errors import RelayError
from relay.local.sandbox import Sandbox


def relay_environment(sandbox: Sandbox, **variables: str) -> dict[str, str]:
    """Returns the environment variables for a relay process that uses the sandbox's `relay.yaml`."""
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith("RELAY_")},
        "RELAY_CONFIG": str(sandbox.path / "relay.yaml"),
        "PYTHONPATH": str(Path(relay.__file__).parent.parent),
        **variables,
    }


def run_command(sandbox: Sandbox, environment: Mapping[str, str], *arguments: str) -> None:
    """Runs a relay command to completion. Raises RelayError with its output if it fails."""
    # Start a new session so that Ctrl-C reaches only the caller, which handles it.
    result = subprocess.run(
        [sys.executable, "-m", "relay", *arguments],
        env=environment,
        cwd=sandbox.path,
        start_new_session=True,
        capture_output=True,
        text=True,
        check=False,
    )
    if result.returncode != 0:
        raise RelayError(f"relay {' '.join(arguments)} failed: {(result.stderr or result.stdout).strip()}")
