"""Manages the replicas of a chaos run, including their config files and rollouts, and runs CLI commands."""

import asyncio
import contextlib
import signal
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from tests.stress.chaos import balancer
from tests.stress.chaos.oracle import Freeze
from tests.stress.chaos.plan import CRON_S, Plan
from tests.support.configuration import Groups, merge_groups
from tests.support.endpoints.installation import KEY
from tests.support.installation import Installation
from tests.support.ports import free_port, wait_for_port
from tests.support.waiting import eventually

REPLICAS = ("replica-a", "replica-b", "replica-c")
# A rollout starts a new replica under the unused name before it stops an old replica.
_NAMES = (*REPLICAS, "replica-d")
ADMIN_TOKEN = "token-for-a-laboratory-only"
# Portal links use this origin, as they would behind a reverse proxy. Nothing connects to it.
PORTAL_ORIGIN = "https://portal.example"
_OPERATOR = "operator"


class Ports(NamedTuple):
    """A replica's HTTP ports."""

    web: int
    portal: int


class Fleet:
    """Starts, stops and configures the replicas.

    `groups` returns the configuration for a given `replica`, `revision` and `routed`; see `settings.build_config`.
    Commands and their output are logged to `transcript`. Waits for processes have no timeout, because the watchdog
    gives better diagnostics for a hang.
    """

    def __init__(
        self, installation: Installation, plan: Plan, groups: Callable[..., Groups], wake_port: int, transcript: Path
    ) -> None:
        self.installation = installation
        #: The replicas that should be running.
        self.names = list(REPLICAS)
        self.ports = {name: Ports(free_port(), free_port()) for name in (*_NAMES, _OPERATOR)}
        #: Values used the next time that a config file is written.
        self.revision, self.generation, self.routed = 0, 0, False
        self.freezes: list[Freeze] = []
        self._plan = plan
        self._transcript = transcript
        self._groups = groups
        self._wake_url = f"http://127.0.0.1:{wake_port}"
        self._unready: set[str] = set()
        installation.base_settings = {}
        installation.environment |= {"ENDPOINT_KEY": KEY, "CHAOS_TOKEN": ADMIN_TOKEN, "WAKE_TOKEN": balancer.TOKEN}
        self.write(_OPERATOR)

    def write(self, name: str, **further: Mapping[str, object]) -> None:
        """Writes a replica's config file, which the replica reloads automatically."""
        plan, ports = self._plan, self.ports[name]
        own: Groups = {
            "registry": {"generation": self.generation},
            "web": {"port": ports.web, "admin_token": {"env": "CHAOS_TOKEN"}},
        }
        if plan.wakes and (name != _OPERATOR or plan.commands_wake):
            own["web"] |= {"wake_token": {"env": "WAKE_TOKEN"}, "wake_url": self._wake_url}
        if plan.has("endpoints"):
            own["portal"] = {"port": ports.portal, "url": PORTAL_ORIGIN, "requests_per_minute": 100_000}
        groups = merge_groups(
            merge_groups(self._groups(replica=name, revision=self.revision, routed=self.routed), own), further
        )
        if name == _OPERATOR:
            self.installation.configure(**groups)
        else:
            self.installation.configure_one(name, **groups)

    def reload(self) -> None:
        """Rewrites the config files of all replicas and the config file for CLI commands."""
        for name in self.ports:
            self.write(name)

    async def start(self, name: str) -> None:
        """Starts a replica with the current configuration, without waiting for it to become ready."""
        self.write(name)
        await self.installation.spawn(name, self._arguments())
        self._unready.discard(name)

    def _arguments(self) -> list[str]:
        return ["run"]

    def alive(self, name: str) -> bool:
        """Whether a process runs under this name."""
        return name in self.installation.latest and self.installation.latest[name].is_alive

    async def end(self, name: str, number: signal.Signals = signal.SIGTERM) -> None:
        """Sends a signal to a replica and waits for it to exit."""
        replica = self.installation.latest[name]
        self._unready.add(name)
        replica.signal(number)
        await eventually(lambda: not replica.is_alive, within_s=None)
        await replica.ended()

    async def stop(self) -> None:
        """Stops all replicas with SIGTERM, as Kubernetes does."""
        await asyncio.gather(*map(self.end, self.names))

    async def close(self) -> None:
        """Kills any replicas that are still running."""
        await self.installation.kill_all()

    async def freeze(self, name: str, seconds: float) -> None:
        """Freezes a replica for `seconds`. The load balancer sends it no wake requests during that time."""
        began_s = time.monotonic()
        self._unready.add(name)
        await self.installation.latest[name].freeze(seconds)
        self._unready.discard(name)
        self.freezes.append(Freeze(name, began_s, time.monotonic()))

    def ready(self) -> dict[str, int]:
        """The port of each replica that should get wake requests."""
        return {name: self.ports[name].web for name in self.installation.latest if name not in self._unready}

    def pids(self) -> list[int]:
        """The process ids of the replicas."""
        return [each.process.pid for each in self.installation.latest.values() if each.is_alive]

    async def roll_out(self) -> None:
        """Syncs a new generation and replaces the replicas one by one. Each new one starts before the old one stops."""
        self.generation += 1
        self.write(_OPERATOR)
        await self.command("sync", "--skip-unreachable")
        for old in list(self.names):
            [new] = set(_NAMES) - set(self.names)
            await self.start(new)
            await self._serves(new)
            self.names[self.names.index(old)] = new
            await self.end(old)

    async def _serves(self, name: str) -> None:
        await wait_for_port(self.ports[name].web)
        await asyncio.sleep(1.0)  # time for its first database visits

    async def command(self, *arguments: str) -> tuple[int, str]:
        """Runs a relay command. Returns its exit code and its stdout, or its stderr if stdout is empty."""
        done = await self.installation.command(*arguments, within_s=None)
        at = time.strftime("%H:%M:%S", time.gmtime())
        with self._transcript.open("a") as transcript:
            transcript.write(f"{at} relay {' '.join(arguments)}: {done.code}\n{done.output}{done.error}")
        return done.code, done.output or done.error


class CronFleet(Fleet):
    """A fleet in which each replica is a series of `relay run --until-idle` processes, as if started by cron."""

    _cron: asyncio.Task[None] | None = None

    async def start(self, name: str) -> None:
        """Starts a process unless one is running under this name, and keeps restarting it after it exits."""
        if not self.alive(name):
            await super().start(name)
        self._cron = self._cron or asyncio.create_task(self._repeat())

    def _arguments(self) -> list[str]:
        return ["run", "--until-idle", f"--time-limit={self._plan.time_limit_s}s", "--json"]

    async def _serves(self, name: str) -> None:
        """Does not wait, because `relay run --until-idle` opens no port."""

    async def stop(self) -> None:
        """Stops scheduling new processes and gracefully stops the running ones."""
        self._end_cron()
        await super().stop()

    async def close(self) -> None:
        """Stops scheduling new processes and kills the running ones."""
        self._end_cron()
        await super().close()

    def endings(self, why: str) -> int:
        """Returns the number of processes that exited for the reason `why`."""
        return sum(each.get("ended") == why for run in self.installation.replicas for each in run.events)

    async def ends_idle(self) -> bool:
        """Waits up to a minute for one more process to exit because it is idle. Returns whether one did."""
        before = self.endings("idle")
        with contextlib.suppress(TimeoutError):
            await eventually(lambda: self.endings("idle") > before, every_s=0.2)
        return self.endings("idle") > before

    def _end_cron(self) -> None:
        if self._cron is not None:
            self._cron.cancel()

    async def _repeat(self) -> None:
        while True:
            await asyncio.sleep(CRON_S)
            for name in self.names:
                await self.start(name)
