"""A test harness for replicas whose databases sleep, meaning that the replicas disconnect from them while idle."""

import json
import signal
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import httpx
import pytest
from aiohttp import web

from tests.support.configuration import SINGLE, database_settings, merge_groups, write
from tests.support.databases import connected, dbname, run
from tests.support.endpoints.installation import enable
from tests.support.installation import Event, Installation, Replica
from tests.support.ports import free_port, wait_for_port
from tests.support.proxies.counting import CountingProxy
from tests.support.queries import until
from tests.support.receiver import Arrival, Receiver
from tests.support.responders import never_respond
from tests.support.telemetry.scrape import Scrape
from tests.support.waiting import WAIT_TIMEOUT_S, eventually

TOKEN = "the-token-that-only-wakes"
#: A `visit_s` so long that no periodic visit (a check of a sleeping database for work) happens during a test.
NEVER_S = 30_000_000
SLEEP_AFTER_S = 0.2
RETRY_S = 1.5
#: The `database` settings that disable sleep.
NO_SLEEP = {"sleep_after_s": None}

INSERT = """INSERT INTO outbox.job (topic, entity_key, tenant, max_attempts, run_at, payload)
            VALUES (%s, %s, %s, %s, now() + make_interval(secs => %s), %s)"""


@dataclass
class Job:
    """An inserted job. The receiver fails its first `failures` requests, or never responds to the first if `hangs`."""

    database: str
    failures: int = 0
    hangs: bool = False
    arrivals: list[Arrival] = field(default_factory=list, repr=False)

    @property
    def accepted(self) -> list[Arrival]:
        return [each for each in self.arrivals if each.status == 204]

    @property
    def attempts(self) -> list[int]:
        return [int(each.headers["Relay-Attempt"]) for each in self.arrivals]

    async def delivered(self) -> Arrival:
        await eventually(lambda: self.accepted, f"{self} is delivered")
        return self.accepted[0]


class SleepHarness:
    """Manages sleeping databases and their jobs. Replicas connect through `proxy`, and the test connects directly."""

    def __init__(self, installation: Installation, proxy: CountingProxy, receiver: Receiver, client: httpx.AsyncClient):
        self.installation = installation
        self.proxy = proxy
        self.receiver = receiver
        self.dsns: dict[str, str] = {}
        self.jobs: list[Job] = []
        self.replicas: dict[str, Replica] = {}
        self._ports: dict[str, int] = {}
        self._client = client
        receiver.responder = self._respond

    async def configure(
        self,
        dsns: Mapping[str, str],
        destinations: Mapping[str, Mapping[str, object]] = {},
        *,
        endpoints: Mapping[str, object] | None = {},
        **groups: Mapping[str, object],
    ) -> None:
        """Writes and syncs a configuration with the destination `shop`, any other `destinations`, and endpoints.

        `endpoints=None` disables endpoints, which saves building their indexes in each database. The background loops
        run frequently, so a loop that kept running after its database went to sleep would be noticed quickly.
        """
        self.dsns = dict(dsns)
        proxied = {name: self.proxy.dsn(dsn) for name, dsn in dsns.items()}
        self.installation.environment["WAKE_TOKEN"] = TOKEN
        usual = {
            **database_settings(proxied, sleep_after_s=SLEEP_AFTER_S, visit_s=NEVER_S),
            "replica": {"idle_poll_s": 0.5},
            "defaults": {"retry": {"base_s": RETRY_S, "factor": 1, "cap_s": RETRY_S, "jitter": 0}},
            "log": {"level": "debug"},
            "web": {"wake_token": {"env": "WAKE_TOKEN"}},
        }
        content = merge_groups(usual, groups)
        shop = {"url": self.receiver.url(), "topics": ["order.*"]}
        destinations = merge_groups({"shop": shop}, destinations)
        if endpoints is None:
            self.installation.configure(destinations, **content)
            await self.command(SINGLE, "sync")
        else:
            await enable(self.installation, endpoints, destinations, **content)
        await eventually(lambda: not self.proxy.open(), "the commands have disconnected")
        self.proxy.links.clear()
        self.proxy.peak = 0

    def change(self, destination: str, **settings: object) -> None:
        """Changes a destination in the configuration file, and signals the replicas to reload it."""
        file = Path(self.installation.environment["RELAY_CONFIG"])
        content = json.loads(file.read_text())
        content["destinations"][destination] |= settings
        write(file, content)
        for replica in self.replicas.values():
            replica.signal(signal.SIGHUP)

    async def start(self, name: str = "one") -> Replica:
        """Starts a replica, and waits until it is ready."""
        port = free_port()
        self.installation.environment["RELAY_WEB_PORT"] = str(port)
        replica = await self.installation.start(name)
        await wait_for_port(port)
        self.replicas[name], self._ports[name] = replica, port

        async def is_ready() -> bool:
            return (await self.get("/readyz", name)).status_code == 200

        await eventually(is_ready)
        return replica

    async def start_asleep(self) -> Replica:
        """Starts a replica, and waits until each database has delivered a job and fallen asleep."""
        jobs = [await self.insert(name) for name in self.dsns]
        replica = await self.start()
        for job in jobs:
            await job.delivered()
        await self.asleep()
        return replica

    def address(self, replica: str = "one") -> str:
        return f"http://127.0.0.1:{self._ports[replica]}"

    async def get(self, path: str, replica: str = "one") -> httpx.Response:
        return await self._client.get(f"http://127.0.0.1:{self._ports[replica]}{path}")

    async def metrics(self, replica: str = "one") -> Scrape:
        return Scrape((await self.get("/metrics", replica)).text)

    async def wake(self, database: str, replica: str = "one") -> None:
        url = f"http://127.0.0.1:{self._ports[replica]}/wake/{database}".removesuffix("/")
        response = await self._client.post(url, headers={"Authorization": f"Bearer {TOKEN}"})
        assert response.status_code == 202, response.text

    async def command(self, database: str, *arguments: str) -> None:
        """Runs a `relay` command for one database, and asserts that it succeeds."""
        await self.installation.succeed(*arguments, *(("--database", database) if database else ()))

    async def insert(
        self,
        database: str,
        *,
        entity: str | None = None,
        tenant: str | None = None,
        max_attempts: int | None = None,
        after_s: float = 0,
        topic: str = "order.paid",
        **behaviour,
    ) -> Job:
        """Inserts a job for the subscribers of `topic` (by default `shop`), or only for the endpoints of `tenant`."""
        job = Job(database, **behaviour)
        self.jobs.append(job)
        topic = "invoice.sent" if tenant else topic
        await run(self.dsns[database], INSERT, topic, entity, tenant, max_attempts, after_s, str(len(self.jobs) - 1))
        return job

    async def deliver(self, database: str) -> None:
        """Inserts a job, sends a wake request, and waits until the job is delivered."""
        job = await self.insert(database)
        await self.wake(database)
        await job.delivered()

    def dbnames(self, *databases: str) -> list[str]:
        """Returns the PostgreSQL names of these databases, or of all databases if none are given."""
        return [dbname(self.dsns[name]) for name in databases or self.dsns]

    async def asleep(self, *databases: str) -> None:
        """Waits until these databases (by default all) have no connections and are not awake on any replica."""

        def sleeps(replica: Replica, name: str) -> bool:
            changes = [
                each["event"]
                for each in replica.events
                if each["event"] in {"database_awake", "database_asleep"} and each.get("database", SINGLE) == name
            ]
            return changes[-1:] != ["database_awake"]

        names = databases or tuple(self.dsns)
        await eventually(
            lambda: (
                not self.proxy.open(*self.dbnames(*names))
                and all(sleeps(replica, name) for replica in self.replicas.values() for name in names)
            ),
            f"{names} sleep",
        )

    async def until(self, database: str, query: str) -> None:
        """Waits until a query that returns a single value returns true in this database."""
        async with connected(self.dsns[database]) as connection:
            await until(connection, query)

    def complaints(self) -> list[Event]:
        """The warnings and errors of all replicas."""
        events = [each for replica in self.installation.replicas for each in replica.events]
        return [each for each in events if each["level"] not in {"debug", "info"}]

    async def _respond(self, arrival: Arrival) -> web.StreamResponse:
        job = self.jobs[json.loads(arrival.body)]
        job.arrivals.append(arrival)
        if job.hangs and len(job.arrivals) == 1:
            await never_respond(arrival)
        return web.Response(status=500 if len(job.arrivals) <= job.failures else 204)


@pytest.fixture
async def proxy(postgres):
    """Records the replicas' connections."""
    async with CountingProxy(postgres.port) as proxy:
        yield proxy


@pytest.fixture
async def sleepers(proxy, receiver, installation):
    """The harness. `installation` comes after `proxy`, so that teardown stops the replicas before the proxy."""
    async with httpx.AsyncClient(timeout=WAIT_TIMEOUT_S, trust_env=False) as client:
        yield SleepHarness(installation, proxy, receiver, client)
