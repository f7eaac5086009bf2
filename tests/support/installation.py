"""Real `relay` processes. Tests see only their log and exit code, and send them signals."""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from signal import SIGTERM
from typing import Any, Self

from relay.local.sandbox import Sandbox
from relay.model.fleet import HEARTBEAT_S
from tests.support.command import ForkedProcess, can_fork, read_pipe, run_relay
from tests.support.configuration import Groups, merge_groups, write
from tests.support.forkserver import HEARTBEAT_VARIABLE
from tests.support.program import CommandResult, Program, environment_with
from tests.support.waiting import WAIT_TIMEOUT_S

SECRET = "whsec_" + "QUJD" * 8
#: Retries come soon and timeouts late, so that a test neither waits long nor races a busy machine.
TEST_SETTINGS: Groups = {
    "replica": {"lease_s": 90, "drain_s": 80, "termination_grace_s": 90, "poll_s": 0.5},
    "retention": {"sweep_s": 0.5},
    "defaults": {"deadline_s": 60, "retry": {"base_s": 0.05, "factor": 2, "cap_s": 1}},
}
#: A part of `retry`, for a test that needs a failed job to wait for its planned time, however slow the machine is.
NO_EARLY_TRIES = {"early": False}

Event = dict[str, Any]


@dataclass
class Replica:
    """One `relay run`. `events` are the events it has logged, `stray` all other lines."""

    process: subprocess.Popen[bytes] | ForkedProcess
    name: str = ""
    events: list[Event] = field(default_factory=list)
    stray: list[str] = field(default_factory=list)
    _changed: asyncio.Condition = field(default_factory=asyncio.Condition, repr=False)
    _ended: bool = False

    @property
    def is_alive(self) -> bool:
        """Whether the process has not ended."""
        return self.process.poll() is None

    @property
    def log(self) -> str:
        """All that it has printed so far, with the stray lines last."""
        return "".join([*(json.dumps(each, ensure_ascii=False) + "\n" for each in self.events), *self.stray])

    async def read(self, pipe: int) -> None:
        """Reads the log until the process ends."""
        async for line in await read_pipe(pipe):
            try:
                self.events.append(json.loads(line))
            except ValueError:
                self.stray.append(line.decode())
            await self._notify()
        self._ended = True
        await self._notify()

    async def _notify(self) -> None:
        async with self._changed:
            self._changed.notify_all()

    def logged(self, name: str, **fields: object) -> list[Event]:
        """The events logged so far that have this name and these fields."""
        return [each for each in self.events if each.items() >= {"event": name, **fields}.items()]

    async def event(self, name: str, **fields: object) -> Event:
        """Waits for an event with this name and these fields; raises AssertionError if the process ends without it."""
        async with asyncio.timeout(WAIT_TIMEOUT_S), self._changed:
            await self._changed.wait_for(lambda: self._ended or self.logged(name, **fields))
        found = self.logged(name, **fields)
        assert found, f"the replica ended without logging {name} {fields}: {self.events} {self.stray}"
        return found[0]

    def signal(self, number: signal.Signals) -> None:
        """Sends a signal to the process."""
        self.process.send_signal(number)

    def peak_mib(self) -> float:
        """The most resident memory that the process has had. It must still run."""
        _, _, rest = Path(f"/proc/{self.process.pid}/status").read_text().partition("VmHWM:")
        return int(rest.split()[0]) / 1024

    async def force_stop(self, number: int = SIGTERM) -> None:
        """Signals a stopping replica until it cuts off its requests, since it ignores a signal for a second."""
        async with asyncio.timeout(WAIT_TIMEOUT_S):
            while not self.logged("stopping", at_once=True):
                self.process.send_signal(number)
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self.event("stopping", at_once=True), 0.2)

    async def ended(self) -> int:
        """Waits until the process and its log have ended; the exit code."""
        code = await asyncio.to_thread(self.process.wait, WAIT_TIMEOUT_S)
        async with asyncio.timeout(WAIT_TIMEOUT_S), self._changed:
            await self._changed.wait_for(lambda: self._ended)
        return code

    async def stop(self) -> int:
        """Sends SIGTERM and waits; the exit code."""
        self.signal(signal.SIGTERM)
        return await self.ended()

    async def kill(self) -> None:
        """Sends SIGKILL and waits."""
        self.process.kill()
        await self.ended()

    async def freeze(self, seconds: float) -> None:
        """Stops the process in the middle of whatever it does, and lets it go on after so long."""
        self.signal(signal.SIGSTOP)
        await asyncio.sleep(seconds)
        self.signal(signal.SIGCONT)


class Installation:
    """A configuration file, an environment without other settings, and the processes started with both.

    The processes are forked, unless `fresh` is set, or another interpreter or a variable needs a start of its own.
    """

    def __init__(
        self, sandbox: Sandbox, folder: Path, dsn: str, *, python: str = sys.executable, fresh: bool = False
    ) -> None:
        self.dsn = dsn
        #: Whether every process starts as `python -m relay`, for a test of the start itself.
        self.fresh = fresh
        #: The folder of the release whose processes these are, unless they are those of this tree.
        self.release: Path | None = None
        #: What a replica runs as `python -m`. Another module can prepare the process before it calls the relay.
        self.module = "relay"
        #: The pause between the heartbeats of a forked replica. Its row counts as alive for as long as usual.
        self.heartbeat_s = HEARTBEAT_S
        #: The settings that differ from the relay's defaults. A scenario or a benchmark empties this.
        self.base_settings: Groups = TEST_SETTINGS
        #: Whether early tries stay on although the test has delays of its own, unless it sets `retry.early`.
        self.keeps_early_tries = python == sys.executable
        #: Settings that `configure` adds to each configuration.
        self.groups: Groups = {}
        self.replicas: list[Replica] = []
        #: The replica that was started last under each name.
        self.latest: dict[str, Replica] = {}
        #: What the commands printed.
        self.outputs: list[str] = []
        self.environment = environment_with(RELAY_CONFIG=str(folder / "relay.yaml"), SECRET=SECRET)
        self._python = python
        self._sandbox = sandbox
        self._folder = folder
        self._own_files: dict[str, Path] = {}
        self._readers: list[asyncio.Task[None]] = []
        self._numbers = count(1)

    def configure(self, destinations: Mapping[str, Mapping[str, object]], **groups: Mapping[str, object]) -> None:
        """Writes the configuration: `usual`, and over it the installation's `groups` and these."""
        write(Path(self.environment["RELAY_CONFIG"]), self._content(destinations, groups))

    def configure_one(
        self, name: str, destinations: Mapping[str, Mapping[str, object]], **groups: Mapping[str, object]
    ) -> None:
        """Like `configure`, for a file of their own that replicas of this name start with from now on."""
        self._own_files[name] = self._folder / f"relay-{name}.yaml"
        write(self._own_files[name], self._content(destinations, groups))

    def _content(
        self, destinations: Mapping[str, Mapping[str, object]], groups: Mapping[str, Mapping[str, object]]
    ) -> Groups:
        groups = merge_groups(self.groups, groups)
        database = {} if "databases" in groups else {"dsn": self.dsn}
        content = merge_groups({"database": database, **self.base_settings}, groups)
        if content.get("replica", {}).get("drain_s", 0) is None:
            del content["replica"]["drain_s"]
        for group in (content.get("defaults", {}), content.get("endpoints", {})):
            if self.keeps_early_tries and "base_s" in group.get("retry", {}):
                group["retry"] = {"early": True, **group["retry"]}
        content["destinations"] = {
            name: {"secrets": [{"env": "SECRET"}], **settings} for name, settings in destinations.items()
        }
        return content

    def logged(self, name: str, **fields: object) -> list[Event]:
        """The events with this name and these fields, of all replicas that there have been."""
        return [each for replica in self.replicas for each in replica.logged(name, **fields)]

    @property
    def log(self) -> str:
        """What all replicas have printed so far."""
        return "".join(replica.log for replica in self.replicas)

    def log_tails(self) -> str:
        """The end of the log of each latest replica, for the message of a failure."""
        return "\n".join(f"{name}: {replica.log[-1500:]}" for name, replica in self.latest.items())

    async def command(self, *arguments: str, within_s: float | None = WAIT_TIMEOUT_S) -> CommandResult:
        """Runs a relay command until it ends."""
        async with asyncio.timeout(within_s):
            if self._forks():
                done = CommandResult(*await run_relay(arguments, self.environment, Path.cwd(), self.release))
            else:
                done = await Program(self._sandbox, self.environment, python=self._python).run(*arguments)
        self.outputs += [done.output, done.error]
        return done

    async def succeed(self, *arguments: str) -> str:
        """Runs a relay command that must succeed; its output."""
        done = await self.command(*arguments)
        assert done.code == 0, done
        return done.output

    def _forks(self) -> bool:
        if self.release:
            return not self.fresh
        return not self.fresh and self._python == sys.executable and can_fork(self.environment)

    async def start(self, name: str = "one") -> Replica:
        """Starts a replica and waits until it runs."""
        replica = await self.spawn(name)
        await replica.event("replica_started")
        return replica

    async def start_two(self) -> tuple[Replica, Replica]:
        """Starts two replicas at once and waits until both run."""
        one, two = await self.spawn("one"), await self.spawn("two")
        await one.event("replica_started")
        await two.event("replica_started")
        return one, two

    async def spawn(self, name: str = "one", arguments: Sequence[str] = ("run",), *, shell: str = "") -> Replica:
        """Starts a replica, or another command that logs like one, without waiting for it.

        With `shell`, such as `ulimit -n 48; exec`, the process starts as the last words of that command.
        """
        # The sandbox, which ends leftover processes, logs to a path. With a named pipe the test can wait for events.
        log = self._folder / f"{name}-{next(self._numbers)}.log"
        os.mkfifo(log)
        end = os.open(log, os.O_RDONLY | os.O_NONBLOCK)
        environment = {**self.environment, "RELAY_REPLICA_NAME": name, HEARTBEAT_VARIABLE: str(self.heartbeat_s)}
        if name in self._own_files:
            environment["RELAY_CONFIG"] = str(self._own_files[name])
        if shell:
            argv = ["sh", "-c", f'{shell} "$0" "$@"', self._python, "-m", self.module, *arguments]
            process = self._sandbox.start(argv, log=log, env=environment)
        elif self._forks() and self.module == "relay":
            with log.open("ab") as output:
                both = output.fileno()
                process = ForkedProcess(
                    arguments, environment, self._sandbox.path, stdout=both, stderr=both, release=self.release
                )
        else:
            program = Program(self._sandbox, environment, python=self._python, module=self.module)
            process = program.start(*arguments, log=log)
        self.latest[name] = replica = Replica(process, name)
        self._readers.append(asyncio.create_task(replica.read(end)))
        self.replicas.append(replica)
        return replica

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.close()

    async def kill_all(self) -> None:
        """Kills all replicas. It replaces `close` where the faults of a scenario excuse some of what that refuses."""
        for replica in self.replicas:
            await replica.kill()
            self._sandbox.untrack(replica.process)
        await asyncio.gather(*self._readers)

    async def close(self) -> None:
        """Kills all replicas. Raises AssertionError if one has logged a bug, or if any output contains the secret."""
        await self.kill_all()
        self.outputs += [json.dumps(replica.events, ensure_ascii=False) for replica in self.replicas]
        assert not any(SECRET.removeprefix("whsec_") in each for each in self.outputs)
        for replica in self.replicas:
            assert replica.stray == [], replica.stray
            for bug in ("lane_healed", "loop_crashed", "attempt_crashed", "outcomes_not_written"):
                assert replica.logged(bug) == []
