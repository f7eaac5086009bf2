"""The default configuration for the CLI tests, and helpers to run `relay` and read its result."""

import json
import os
import pty
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.command import run_relay as run_command

# The `run_relay` fixture fails if `relay` prints any of these secrets.
SECRETS = {"SIGNING": "whsec_" + "c2VjcmV0" * 4, "BEARER": "Bearer hunter2-bearer"}
CONFIGURATION = """
destinations:
  billing:
    url: http://127.0.0.1:9/hook?token=hunter2-url
    topics: [order.paid]
    secrets: [{env: SIGNING}]
    headers: {Authorization: {env: BEARER}}
    retry: {max_attempts: 12}
  search:
    url: http://127.0.0.1:9/events
    topics: ["*"]
    signed: false
    on_dead: skip
    key_suffix: search
"""


@dataclass(frozen=True)
class Result:
    """The exit code and the output of a process."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        """The only line on standard output, parsed as JSON."""
        [line] = self.out.splitlines()
        return json.loads(line)

    @property
    def lines(self) -> list[Any]:
        """Every line on standard output, parsed as JSON."""
        return [json.loads(line) for line in self.out.splitlines()]


Relay = Callable[..., Coroutine[Any, Any, Result]]


def configure(file: Path, old: str = "", new: str = "", more: str = "") -> None:
    """Writes the default configuration with `old` replaced by `new`, and `more` appended."""
    file.write_text((CONFIGURATION.replace(old, new) if old else CONFIGURATION) + more)


async def run_with_prompt(reply: str, *arguments: str, database: str, configured: Path) -> tuple[int | None, str, str]:
    """Runs `relay` on a terminal and answers its confirmation prompt. Returns the exit code, stdout and stderr."""
    ours, theirs = pty.openpty()
    variables = {"PATH": os.environ["PATH"], "RELAY_DATABASE_DSN": database, "RELAY_CONFIG": str(configured)}
    os.write(ours, f"{reply}\n".encode())
    result = await run_command(arguments, SECRETS | variables, configured.parent, stdin=theirs)
    os.close(ours)
    os.close(theirs)
    return result
