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
from tests.support.command import Forked, can_fork, read_pipe, run_relay
from tests.support.configuration import Groups, merged, write
from tests.support.program import Done, Program, environment_with
from tests.support.waiting import PATIENCE_S
from tests.support.warm import HEARTBEAT

SECRET = "whsec_" + "QUJD" * 8
#: Retries come soon and timeouts late, so that a test neither waits long nor races a busy machine.
PATIENT: Groups = {
    "replica": {"lease_s": 90, "drain_s": 80, "termination_grace_s": 90, "poll_s": 0.5},
    "retention": {"sweep_s": 0.5},
    "defaults": {"deadline_s": 60, "retry": {"base_s": 0.05, "factor": 2, "cap_s": 1}},
}

Event = dict[str, Any]


@dataclass
class Replica:
    """One `relay run`. `events` are the events it has logged, `stray` all other lines."""

    process: subprocess.Popen[bytes] | Forked
    events: list[Event] = field(default_factory=list)
    stray: list[str] = field(default_factory=list)
    _changed: asyncio.Condition = field(default_factory=asyncio.Condition, repr=False)
    _ended: bool = False

    async def read(self, stream: asyncio.StreamReader) -> None:
        """Reads the log until the process ends."""
        async for line in stream:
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
        async with asyncio.timeout(PATIENCE_S), self._changed:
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

    async def cut_off(self, number: int = SIGTERM) -> None:
        """Signals a stopping replica until it cuts off its requests, since it ignores a signal for a second."""
        async with asyncio.timeout(PATIENCE_S):
            while not self.logged("stopping", at_once=True):
                self.process.send_signal(number)
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self.event("stopping", at_once=True), 0.2)

    async def ended(self) -> int:
        """Waits until the process and its log have ended; the exit code."""
        code = await asyncio.to_thread(self.process.wait, PATIENCE_S)
        async with asyncio.timeout(PATIENCE_S), self._changed:
            await self._changed.wait_for(lambda: self._ended)
        return code

    async def stop(self) -> int:
        """Sends SIGTERM and waits; the exit code."""
        self.signal(signal.SIGTERM)
        return await self.ended()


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
        #: What a replica runs as `python -m`. Another module can prepare the process before it calls the relay.
        self.module = "relay"
        #: The pause between the heartbeats of a forked replica. Its row counts as alive for as long as usual.
        self.heartbeat_s = HEARTBEAT_S
        #: The settings that differ from the relay's defaults. A scenario or a benchmark empties this.
        self.usual: Groups = PATIENT
        #: Settings that `configure` adds to each configuration.
        self.groups: Groups = {}
        self.replicas: list[Replica] = []
        #: What the commands printed.
        self.said: list[str] = []
        self.environment = environment_with(RELAY_CONFIG=str(folder / "relay.yaml"), SECRET=SECRET)
        self._python = python
        self._sandbox = sandbox
        self._folder = folder
        self._readers: list[asyncio.Task[None]] = []
        self._numbers = count(1)

    def configure(self, destinations: Mapping[str, Mapping[str, object]], **groups: Mapping[str, object]) -> None:
        """Writes the configuration: `usual`, and over it the installation's `groups` and these."""
        groups = merged(self.groups, groups)
        database = {} if "databases" in groups else {"dsn": self.dsn}
        content = merged({"database": database, **self.usual}, groups)
        if content.get("replica", {}).get("drain_s", 0) is None:
            del content["replica"]["drain_s"]
        content["destinations"] = {
            name: {"secrets": [{"env": "SECRET"}], **settings} for name, settings in destinations.items()
        }
        write(Path(self.environment["RELAY_CONFIG"]), content)

    async def command(self, *arguments: str) -> Done:
        """Runs a relay command until it ends."""
        async with asyncio.timeout(PATIENCE_S):
            if self._forks():
                done = Done(*await run_relay(arguments, self.environment, Path.cwd()))
            else:
                done = await Program(self._sandbox, self.environment, python=self._python).run(*arguments)
        self.said += [done.output, done.error]
        return done

    async def succeed(self, *arguments: str) -> str:
        """Runs a relay command that must succeed; its output."""
        done = await self.command(*arguments)
        assert done.code == 0, done
        return done.output

    def _forks(self) -> bool:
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

    async def spawn(self, name: str = "one", arguments: Sequence[str] = ("run",)) -> Replica:
        """Starts a replica, or another command that logs like one, without waiting for it."""
        # The sandbox, which ends leftover processes, logs to a path. With a named pipe the test can wait for events.
        log = self._folder / f"{name}-{next(self._numbers)}.log"
        os.mkfifo(log)
        end = os.open(log, os.O_RDONLY | os.O_NONBLOCK)
        environment = {**self.environment, "RELAY_REPLICA_NAME": name, HEARTBEAT: str(self.heartbeat_s)}
        if self._forks() and self.module == "relay":
            with log.open("ab") as output:
                both = output.fileno()
                process = Forked(arguments, environment, self._sandbox.path, stdout=both, stderr=both)
        else:
            program = Program(self._sandbox, environment, python=self._python, module=self.module)
            process = program.start(*arguments, log=log)
        stream = await read_pipe(end)
        replica = Replica(process)
        self._readers.append(asyncio.create_task(replica.read(stream)))
        self.replicas.append(replica)
        return replica

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Kills all replicas. Raises AssertionError if one has logged a bug, or if any output contains the secret."""
        for replica in self.replicas:
            replica.process.kill()
            await replica.ended()
            self._sandbox.forget(replica.process)
        await asyncio.gather(*self._readers)
        self.said += [json.dumps(replica.events, ensure_ascii=False) for replica in self.replicas]
        assert not any(SECRET.removeprefix("whsec_") in each for each in self.said)
        for replica in self.replicas:
            assert replica.stray == [], replica.stray
            for bug in ("lane_healed", "loop_crashed", "attempt_crashed", "outcomes_not_written"):
                assert replica.logged(bug) == []
