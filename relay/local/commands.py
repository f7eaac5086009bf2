"""Runs relay commands with the configuration of a sandbox."""

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import relay
from relay.errors import RelayError
from relay.local.sandbox import Sandbox


def relay_environment(sandbox: Sandbox, **variables: str) -> dict[str, str]:
    """Returns the environment of relay processes whose configuration is `relay.yaml` in the sandbox."""
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith("RELAY_")},
        "RELAY_CONFIG": str(sandbox.path / "relay.yaml"),
        "PYTHONPATH": str(Path(relay.__file__).parent.parent),
        **variables,
    }


def run_command(sandbox: Sandbox, environment: Mapping[str, str], *arguments: str) -> None:
    """Runs a relay command to its end. Raises RelayError with its output if it fails."""
    # A session of its own keeps Ctrl-C from the command: the caller handles it.
    done = subprocess.run(
        [sys.executable, "-m", "relay", *arguments],
        env=environment,
        cwd=sandbox.path,
        start_new_session=True,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode != 0:
        raise RelayError(f"relay {' '.join(arguments)} failed: {(done.stderr or done.stdout).strip()}")
