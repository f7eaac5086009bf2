"""Checks the CLI, API, dashboard and metrics before and while an incident's backlog drains."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import httpx
import psycopg
import pytest

from tests.support import incident_counts
from tests.support.endpoints import installation as endpoints
from tests.support.incident import DESTINATIONS
from tests.support.incident_counts import Counts
from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.queries import Connection
from tests.support.sink import RESPONSE, Sink, listening
from tests.support.telemetry.scrape import ReplicaClient
from tests.support.waiting import eventually
from tests.support.web.dashboard import TOKENS, log_in, multidb_site, site

_LATENCY_S = 0.05
_OF_ENDPOINT = """
INSERT INTO outbox.job (tenant, destination, topic, payload, status, holds_lane, run_at, finished_at)
SELECT 'acme', e.name, 'order.paid', '{}', s.status, s.status = 'pending', now() + interval '1 d', s.at
  FROM outbox.endpoint e, generate_series(1, 5100), (VALUES ('pending', NULL), ('dead', now())) AS s (status, at)
"""
# The number of unfinished `billing` jobs at a past time, and the age of the oldest of them at that time.
_THEN = """
SELECT count(*), extract(epoch FROM %(at)s - min(created_at))::float8
  FROM outbox.job
 WHERE destination = 'billing' AND (finished_at IS NULL OR finished_at > %(at)s)
"""


@dataclass
class Incident:
    """One replica and a dashboard on the data of `tests.support.incident`. The `billing` destination starts paused."""

    installation: Installation
    connection: Connection
    web: ReplicaClient
    dashboard: httpx.AsyncClient
    databases: httpx.AsyncClient
    patience_s: float

    async def relay(self, line: str) -> str:
        done = await self.installation.command(*line.split())
        assert done.code == 0, done.error
        return done.output

    async def api(self, path: str, client: httpx.AsyncClient | None = None) -> Any:
        bearer = {"Authorization": f"Bearer {TOKENS['viewer']}"}
        return (await (client or self.dashboard).get(f"/admin/api/v1{path}", headers=bearer)).raise_for_status().json()

    async def until(self, enough: Callable[[dict[str, Any]], object]) -> None:
        """Waits until the backlog estimate (`outlook`) of `billing` satisfies `enough`."""
        await self._poll(lambda billing: enough(billing["outlook"] or {}))

    async def until_drained(self) -> None:
        await self._poll(lambda billing: not any(billing[each] for each in _UNFINISHED))

    async def _poll(self, enough: Callable[[dict[str, Any]], object]) -> None:
        """Polls the status of `billing`, because there is no notification when the counts are updated."""

        async def is_enough() -> object:
            return enough(billing_status(await self.api("/status")))

        await eventually(is_enough, within_s=self.patience_s, every_s=self.patience_s / 200)

    async def then(self, at: datetime) -> tuple[int, float]:
        [(jobs, late_s)] = await (await self.connection.execute(_THEN, {"at": at})).fetchall()
        return jobs, late_s

    async def check_every_number(self) -> None:
        """Checks that every interface shows the true job counts. The table must not change during the check."""
        true = await incident_counts.query_counts(self.connection)
        shown: dict[str, Callable[[], Awaitable[Counts]]] = {
            "status": lambda: _read(incident_counts.parse_text, self.relay("status")),
            "status --json": lambda: _read(
                lambda out: incident_counts.parse_json(json.loads(out)), self.relay("status --json")
            ),
            "API": lambda: _read(incident_counts.parse_json, self.api("/status")),
            "overview": lambda: _read(incident_counts.parse_overview, self.dashboard.get("/admin/")),
            "metrics": lambda: _read(incident_counts.parse_metrics, self.web.scrape()),
            "API of databases": lambda: _read(incident_counts.parse_databases, self.api("/databases", self.databases)),
            "list of databases": lambda: _read(
                lambda page: incident_counts.parse_table(page, "Destinations in all databases"),
                self.databases.get("/admin/"),
            ),
        }
        for name, read in shown.items():
            found = await read()
            assert len(found) >= 2 * len(DESTINATIONS), name
            assert found == {key: true[key] for key in found}, name
        for name in ("billing", "archive", "ep.*"):
            found = incident_counts.parse_chart(name, await self.api(f"/traffic?destination={name}"))
            assert found == {key: true[key] for key in found}
        groups = incident_counts.parse_json_lines(await self.relay("dead groups --json"))
        assert sum(each["jobs"] for each in groups) == true["archive", "dead"]
        cancelled = json.loads(await self.relay("job cancel --destination billing --dry-run --json"))
        assert cancelled["changed"] == true["billing", "waiting"]
        scrape = await self.web.scrape()
        held = [scrape.value(f"relay_lanes_{each}", destination="archive", reason="dead") for each in _LANES]
        assert held == [true["archive", "standing_lanes"], true["archive", "blocked"]]

    async def check_searches(self) -> None:
        """Checks that searches find the entities that come last in index order."""
        [(entity, key)] = await (await self.connection.execute(_LAST_WAITING)).fetchall()
        assert entity in await self.relay(f"job list --entity {entity} --status waiting")
        assert len((await self.api(f"/jobs?entity={entity}&status=waiting"))["jobs"]) == 1
        assert len((await self.api(f"/jobs?key={key}"))["jobs"]) == 1
        assert len((await self.api("/dead?entity=lost-2500"))["letters"]) == 1
        for sought in (entity, "lost-2500"):
            page = await self.dashboard.get("/admin/jobs", params={"q": sought}, follow_redirects=True)
            assert page.text.count('class="name" href="/admin/jobs/') == 1, sought
        blocked = await self.dashboard.get("/admin/jobs?destination=billing&status=blocked")
        assert blocked.text.count("data-job") == 50

    async def check_the_drain(self) -> None:
        """Checks the reported size and lateness of the `billing` backlog against the table at the time of the count."""
        for status in (json.loads(await self.relay("status --json")), await self.api("/status")):
            jobs, late_s = await self.then(datetime.fromisoformat(status["counted_at"]))
            billing = billing_status(status)
            outlook, parts = billing["outlook"], [billing[each] for each in _UNFINISHED]
            assert (outlook["jobs"], outlook["late_s"]) == pytest.approx((jobs, late_s), rel=0.05)
            assert (sum(parts), {*billing["capped"]} - {"done_per_s"}) == (outlook["jobs"], set())
            assert outlook["ends_in_s"] >= outlook["jobs"] / -outlook["change_per_s"] > 0
            assert ("jobs_overdue", "billing") in {(each["code"], each["subject"]) for each in status["findings"]}
        assert "in about" in await self.relay("status")
        assert "in about" in (await self.dashboard.get("/admin/")).text
        scrape = await self.web.wait_for_scrape(
            lambda s: s.value("relay_backlog_lateness_seconds", destination="billing") > 0
        )
        age_s = scrape.value("relay_sample_age_seconds") + scrape.value("relay_count_age_seconds")
        [(at,)] = await (await self.connection.execute("SELECT now() - %s * interval '1 s'", (age_s,))).fetchall()
        waiting = sum(scrape.value(f"relay_backlog_{each}", destination="billing") for each in ("due", "blocked"))
        late_s = scrape.value("relay_backlog_lateness_seconds", destination="billing")
        assert (waiting, late_s) == pytest.approx(await self.then(at), rel=0.05)


_UNFINISHED = ("due", "later", "running", "blocked")
_LANES = ("blocked", "waiting")
_LAST_WAITING = """
SELECT entity_key, idempotency_key FROM outbox.job
 WHERE destination = 'billing' AND status = 'pending' AND entity_key LIKE 'order-%' ORDER BY id DESC LIMIT 1
"""


async def _read(parse: Callable[[Any], Counts], shown: Awaitable[Any]) -> Counts:
    return parse(await shown)


def billing_status(status: dict[str, Any]) -> dict[str, Any]:
    [found] = [each for view in status["destinations"] if (each := view.get("status", view))["name"] == "billing"]
    return found


def _respond_after_delay(sink: Sink, _head: bytes, _request: bytes) -> None:
    def respond() -> None:
        if not sink.transport.is_closing():
            sink.transport.write(RESPONSE)

    asyncio.get_running_loop().call_later(_LATENCY_S, respond)


@contextlib.asynccontextmanager
async def incident(installation: Installation, *, max_in_flight: int, patience_s: float) -> AsyncIterator[Incident]:
    """Starts a receiver, dashboards and a replica on a filled database, and waits for the first full count."""
    dsn, web = installation.dsn, ReplicaClient(free_port())
    installation.environment["RELAY_WEB_PORT"] = str(web.port)
    async with (
        listening(_respond_after_delay) as port,
        await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection,
        site(dsn) as one,
        one.browser() as dashboard,
        multidb_site({"main": dsn}) as several,
        several.browser() as databases,
    ):
        # Disable early tries, which would deliver waiting retries while the test compares their count.
        each = {"url": f"http://127.0.0.1:{port}/", "max_in_flight": max_in_flight, "retry": {"early": False}}
        retention = {"done_s": 30 * 86_400}
        await endpoints.enable(installation, destinations=dict.fromkeys(DESTINATIONS, each), retention=retention)
        await connection.execute("SELECT outbox.add_endpoint('acme', 'https://acme.invalid/')")
        async with connection.transaction():
            await connection.execute("SET LOCAL session_replication_role = replica")
            await connection.execute(_OF_ENDPOINT)
        for browser in (dashboard, databases):
            await log_in(browser, TOKENS["viewer"])
        found = Incident(installation, connection, web, dashboard, databases, patience_s)
        await found.relay("pause billing --why outage")
        await installation.start()
        await web.wait_for_scrape(
            lambda s: "relay_backlog_due" in s.names and "relay_count_capped" not in s.names, patience_s
        )
        yield found
