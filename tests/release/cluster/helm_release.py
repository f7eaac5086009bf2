"""A Helm release in a namespace with all that docs/deploy/kubernetes.md asks for, and an operator's moves there."""

import asyncio
import base64
import copy
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

import yaml

from tests.release.cluster import page
from tests.release.cluster.database import Database
from tests.release.cluster.terminal import CLUSTER_TIMEOUT_S, Terminal, until
from tests.release.cluster.traffic import Traffic
from tests.support.markdown import ROOT
from tests.support.receiver import Receiver

REPLICAS = "app.kubernetes.io/component=replica,app.kubernetes.io/instance={}"
#: The page installs and upgrades with the same command.
UPGRADE = "helm upgrade --install"


@dataclass
class HelmRelease:
    """`values` is what the next install or upgrade finds in values.yaml. Steps watch `traffic`."""

    major: str
    terminal: Terminal
    database: Database
    receiver: Receiver
    values: dict[str, Any] = field(init=False)
    traffic: Traffic = field(init=False)
    #: The traffic of every database, that of `app` included.
    all_traffic: list[Traffic] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.values = page.values("values install", page.PAGE)
        self.values["destinations"]["billing"] |= {"url": self.receiver.url("/billing"), "insecure_http": True}
        self.values["test"] = {"destination": "billing"}
        self.traffic = self.traffic_of("app")
        self.use_chart_of(ROOT)

    def traffic_of(self, database: str) -> Traffic:
        """A producer in a database, whose jobs count for the result."""
        self.all_traffic.append(Traffic(database, self.database.dsn(database, "shop"), self.receiver))
        return self.all_traffic[-1]

    def use_chart_of(self, tree: Path) -> None:
        """Lets `charts/relay` mean the chart of this tree."""
        charts = self.terminal.folder / "charts"
        charts.unlink(missing_ok=True)
        charts.symlink_to(tree / "charts")

    def write(self, name: str, values: dict[str, Any]) -> None:
        """Writes a file of values."""
        (self.terminal.folder / name).write_text(yaml.safe_dump(values))

    def documented(self, words: str) -> str:
        """The page's command with these words, with the test's database in it. It finds `values` in values.yaml."""
        self.write("values.yaml", self.values)
        return self.addressed(page.command(words))

    def addressed(self, command: str) -> str:
        """A page's command, with the address of the test's database in it."""
        return command.replace("db.example", f"{self.database.host}:{self.database.port}")

    async def type(self, words: str) -> str:
        """Runs the page's command with these words, which must succeed, and returns its output."""
        return await self.terminal.run(self.documented(words))

    async def kubectl(self, arguments: str) -> str:
        """Runs a command that is the test's and not the page's."""
        return await self.terminal.run(f"kubectl --namespace outbox {arguments}")

    async def upgrade(self) -> str:
        """Upgrades to `values`, waits for the rollout, and returns Helm's output."""
        output = await self.type(UPGRADE)
        await self.rolled_out()
        return output

    async def rolled_out(self, release: str = "relay") -> None:
        """Waits until the Deployment's pods are ready, and all earlier ones are gone."""
        await self.kubectl(f"rollout status deploy/{release} --timeout={CLUSTER_TIMEOUT_S}s")
        wanted = (await self.terminal.get(f"deploy/{release}"))["spec"]["replicas"]

        async def only_ready_pods() -> bool:
            pods = await self.pods(release)
            return len(pods) == wanted and all(map(_ready, pods))

        await until(only_ready_pods, f"{wanted} ready pods of {release} and no others")
        statuses = [each for pod in await self.pods(release) for each in pod["status"]["containerStatuses"]]
        assert not any(each["restartCount"] for each in statuses), f"a container was restarted: {statuses}"

    async def pods(self, release: str = "relay") -> list[dict[str, Any]]:
        """The replicas' pods."""
        return list((await self.terminal.get(f"pods --selector {REPLICAS.format(release)}"))["items"])

    async def pod_names(self) -> set[str]:
        """The names of the replicas' pods."""
        return {pod["metadata"]["name"] for pod in await self.pods()}

    async def signing_secret(self) -> str:
        """What the Secret of the destination `billing` holds."""
        return base64.b64decode((await self.terminal.get("secret/relay-billing"))["data"]["secret"]).decode()

    async def registered(self) -> set[str]:
        """The destinations that get new jobs."""
        return set(await self.query("SELECT name FROM outbox.destination WHERE retired_at IS NULL"))

    async def query(self, statement: str, database: str | None = None) -> list[Any]:
        """Runs SQL as the superuser, by default in the database of `traffic`, while the receiver goes on answering."""
        return await asyncio.to_thread(self.database.execute, statement, database or self.traffic.name)

    async def take(self, step: Callable[[Self], Awaitable[None]], *, may_repeat: bool = False) -> None:
        """Takes a step under load. Then the replicas must catch up, with every entity in order and no job repeated."""
        name, began, repeated = step.__name__.replace("_", " "), time.monotonic(), self.traffic.duplicates()
        await step(self)
        await self.traffic.caught_up()
        figures = self.traffic.figures()
        repeated = figures["duplicates"] - repeated
        self.say(f"{name}: {time.monotonic() - began:.0f} s, {figures['jobs']} jobs so far, {repeated} repeated")
        assert figures["inversions"] == 0, f"{name}: {figures['inversions']} jobs arrived out of order"
        assert may_repeat or repeated == 0, f"{name}: {repeated} jobs were repeated"

    def destination(self, name: str) -> dict[str, Any]:
        """The values of a destination that gets the same jobs as `billing`."""
        return copy.deepcopy(self.values["destinations"]["billing"]) | {"url": self.receiver.url(f"/{name}")}

    def say(self, text: str) -> None:
        """Reports progress."""
        print(f"Helm {self.major}: {text}", flush=True)

    async def describe(self) -> str:
        """The state of the namespace, for whoever has to explain a failure."""
        asked = (
            "helm history relay --namespace outbox",
            "kubectl --namespace outbox get all --output=wide",
            "kubectl --namespace outbox events | tail -n 30",
            "kubectl --namespace outbox logs -l app.kubernetes.io/name --all-containers --prefix --ignore-errors",
        )
        return "\n".join([f"$ {command}\n{(await self.terminal.attempt(command))[1]}" for command in asked])


def _ready(pod: dict[str, Any]) -> bool:
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
