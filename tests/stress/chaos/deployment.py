"""The replicas of an installation, or its runs: their files, their rollouts, and the commands beside them."""

import asyncio
import contextlib
import signal
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple

from relay.local.sandbox import Sandbox
from tests.stress.chaos import balancer
from tests.stress.chaos.fleet import Fleet, configuration
from tests.stress.chaos.installation import CRON_S, Installation
from tests.support import stacks
from tests.support.command import Forked, run_relay
from tests.support.configuration import Groups, merged, write
from tests.support.ports import free_port, listens

REPLICAS = ("replica-a", "replica-b", "replica-c")
# A rollout starts a replica under the one name that is free, before it stops an old one.
_NAMES = (*REPLICAS, "replica-d")
ADMIN_TOKEN = "token-for-a-laboratory-only"
# As behind a proxy: links name this origin, and nothing connects to it.
PORTAL_ORIGIN = "https://portal.example"
_OPERATOR = "operator"


class Ports(NamedTuple):
    """Where a replica serves pages."""

    web: int
    portal: int


class Deployment(Fleet):
    """`groups` returns the configuration for a `revision` and `routed`; see `settings.groups`.

    Processes are forked from one that has done the imports, since a run starts a hundred of them.
    """

    def __init__(
        self, sandbox: Sandbox, installation: Installation, groups: Callable[..., Groups], wake_port: int
    ) -> None:
        super().__init__(sandbox, "", 0, [*_NAMES, _OPERATOR])
        self.names = list(REPLICAS)
        self.ports = {name: Ports(free_port(), free_port()) for name in (*_NAMES, _OPERATOR)}
        #: What the next files have.
        self.revision, self.generation, self.routed = 0, 0, False
        self._installation = installation
        self._groups = groups
        self._wake_url = f"http://127.0.0.1:{wake_port}"
        self._unready: set[str] = set()
        self._environment |= {"CHAOS_TOKEN": ADMIN_TOKEN, "WAKE_TOKEN": balancer.TOKEN}
        self.write(_OPERATOR)

    def write(self, name: str, **further: Mapping[str, object]) -> None:
        """Writes the file of a replica, which reloads it."""
        it, ports = self._installation, self.ports[name]
        own: Groups = {
            "registry": {"generation": self.generation},
            "web": {"port": ports.web, "admin_token": {"env": "CHAOS_TOKEN"}},
        }
        if it.wakes and (name != _OPERATOR or it.commands_wake):
            own["web"] |= {"wake_token": {"env": "WAKE_TOKEN"}, "wake_url": self._wake_url}
        if it.has("endpoints"):
            own["portal"] = {"port": ports.portal, "url": PORTAL_ORIGIN, "requests_per_minute": 100_000}
        groups = merged(merged(self._groups(revision=self.revision, routed=self.routed), own), further)
        write(self.file(name), configuration("", 0, name, **groups))

    def reload(self) -> None:
        """Writes the files of all replicas, and that of the commands."""
        for name in self.ports:
            self.write(name)

    async def start(self, name: str) -> None:
        """Starts a replica with the newest file; it is not waited for."""
        self.write(name)
        with self.log(name).open("ab") as log:
            arguments = ["-c", str(self.file(name)), "run", *self._options()]
            streams = {"stdout": log.fileno(), "stderr": log.fileno()}
            self._processes[name] = Forked(arguments, self._environment, self._sandbox.path, **streams)
        self._unready.discard(name)

    def _options(self) -> list[str]:
        return []

    def signal(self, name: str, number: signal.Signals) -> None:
        """Sends a signal, after which the replica gets wake requests only if that is SIGCONT."""
        (self._unready.discard if number == signal.SIGCONT else self._unready.add)(name)
        super().signal(name, number)

    def ready(self) -> dict[str, int]:
        """The port of each replica that should get wake requests."""
        return {name: self.ports[name].web for name in self._processes if name not in self._unready}

    def pids(self) -> list[int]:
        """The process ids of the replicas."""
        return [each.pid for each in self._processes.values() if each.returncode is None]

    def stacks(self) -> str:
        """Where each replica waits, and what it has logged last."""
        living = [name for name in self._processes if self.alive(name)]
        return "\n".join(f"{name}:\n{stacks.of_process(self.pid(name), self.log(name))}" for name in living)

    async def roll_out(self) -> None:
        """Syncs a new generation, and replaces each replica by one that serves before the old one stops."""
        self.generation += 1
        self.write(_OPERATOR)
        await self.command("sync", "--skip-unreachable")
        for old in list(self.names):
            [new] = set(_NAMES) - set(self.names)
            await self.start(new)
            await self._serves(new)
            self.names[self.names.index(old)] = new
            self.signal(old, signal.SIGTERM)
            await self.ended(old)

    async def _serves(self, name: str) -> None:
        await listens(self.ports[name].web)
        await asyncio.sleep(1.0)  # for its first visits

    async def command(self, *arguments: str) -> tuple[int, str]:
        """Runs a relay command to its end; its exit code, and what it has printed or else what it complains of."""
        line = ["-c", str(self.file(_OPERATOR)), *arguments]
        code, output, error = await run_relay(line, self._environment, self._sandbox.path)
        with self.log(_OPERATOR).open("a") as log:
            log.write(
                f"{time.strftime('%H:%M:%S', time.gmtime())} relay {' '.join(arguments)}: {code}\n{output}{error}"
            )
        return code, output or error

    def kill_all(self) -> None:
        """Ends what is left of the replicas."""
        for each in self._processes.values():
            each.kill()


class Runs(Deployment):
    """Each replica is a series of `relay run --until-idle`, as cron would start them."""

    _cron: asyncio.Task[None] | None = None

    async def start(self, name: str) -> None:
        """Starts a run unless one is under way, and from then on another whenever it has ended."""
        if name not in self._processes or not self.alive(name):
            await super().start(name)
        self._cron = self._cron or asyncio.create_task(self._repeat())

    def _options(self) -> list[str]:
        return ["--until-idle", f"--time-limit={self._installation.time_limit_s}s", "--json"]

    async def _serves(self, name: str) -> None:
        """A run opens no port."""

    async def stop(self) -> None:
        """Starts no more runs, and stops those under way."""
        self._end_cron()
        await super().stop()

    def kill_all(self) -> None:
        """Starts no more runs, and ends what is left of them."""
        self._end_cron()
        super().kill_all()

    def endings(self, why: str) -> int:
        """How many runs have ended for this reason."""
        return self.logged(f'"ended": "{why}"')

    async def ends_idle(self) -> bool:
        """Waits up to a minute for a further run to find nothing more to do."""
        before = self.endings("idle")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(60):
                while self.endings("idle") == before:
                    await asyncio.sleep(0.2)
        return self.endings("idle") > before

    def _end_cron(self) -> None:
        if self._cron is not None:
            self._cron.cancel()

    async def _repeat(self) -> None:
        while True:
            await asyncio.sleep(CRON_S)
            for name in self.names:
                await self.start(name)
