"""Starts `relay` in an interpreter of its own, as a benchmark, another release or a test of the start needs it."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import relay
from relay.local.sandbox import Sandbox

ROOT = Path(relay.__file__).parents[1]


def environment_with(**variables: str) -> dict[str, str]:
    """This process's environment without settings of the relay, with this tree's code and these variables."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("RELAY_", "OTEL_"))}
    return {**inherited, "PYTHONPATH": str(ROOT), **variables}


@dataclass(frozen=True)
class CommandResult:
    """A finished command."""

    code: int
    output: str
    error: str


@dataclass(frozen=True)
class Program:
    """`python -m relay` with exactly these variables. Without a `file`, they must name the configuration."""

    sandbox: Sandbox
    environment: Mapping[str, str]
    file: Path | None = None
    python: str = sys.executable
    module: str = "relay"

    @property
    def log(self) -> Path:
        """The log of all processes with this file."""
        assert self.file is not None
        return self.file.with_suffix(".log")

    def start(self, *arguments: str, log: Path | None = None) -> subprocess.Popen[bytes]:
        """Starts a process that ends with the sandbox at the latest."""
        return self.sandbox.start(self._argv(arguments), log=log or self.log, env=self.environment)

    async def succeed(self, *arguments: str) -> None:
        """Runs a command, which prints to the log and must succeed."""
        assert await wait_for_exit(self.sandbox, self.start(*arguments)) == 0, self.log.read_text()[-2000:]

    async def run(self, *arguments: str) -> CommandResult:
        """Runs a command in the current folder, and returns what it printed."""
        process = await asyncio.create_subprocess_exec(
            *self._argv(arguments),
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        output, error = await process.communicate()
        assert process.returncode is not None
        return CommandResult(process.returncode, output.decode(), error.decode())

    def _argv(self, arguments: tuple[str, ...]) -> list[str]:
        return [self.python, "-m", self.module, *(("-c", str(self.file)) if self.file else ()), *arguments]


async def wait_for_exit(sandbox: Sandbox, process: subprocess.Popen[bytes]) -> int:
    """Waits for a process of the sandbox to end; its exit code."""
    code = await asyncio.to_thread(process.wait)
    sandbox.untrack(process)
    return code
