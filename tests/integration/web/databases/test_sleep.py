"""The dashboard and the API with sleeping databases."""

import asyncio
import math
from functools import partial

import pytest
from jsonschema import Draft202012Validator  # type: ignore[import-untyped]

from relay.model.finding import make_finding
from relay.model.multidb import CachedFindings, SleepState
from relay.multidb.pools import DatabasePools
from relay.runtime.startup import create_pool
from relay.telemetry.counters import Gauge
from relay.web.admin.openapi import document
from relay.web.admin.templating import REFRESH_HEADER
from tests.integration.web.databases.outboxes import list_databases, make_healthy
from tests.integration.web.openapi import make_strict
from tests.support.databases import silent_server
from tests.support.queries import Connection, until
from tests.support.samples import ASLEEP, AWAKE
from tests.support.web.dashboard import TOKENS, form_token, load_directory, log_in, multidb_site
from tests.support.web.fake_sleep import FakeSleepSource

QUIET = [Gauge("relay.jobs.unrouted", "", "", 0)]
_VISITED = """
WITH registered AS (INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{a}'), ('search', '{a}'))
INSERT INTO outbox.visit (seen_at, seen_by, version, every_s, destinations, endpoints)
VALUES (now(), 'relay-7', '1', 300, '{billing,search}', false)
"""
_CONNECTED = "SELECT count(*) = %s FROM pg_stat_activity WHERE application_name = %s AND datname = current_database()"


@pytest.mark.usefixtures("_replica_heartbeats")
async def test_database_list_shows_1000_sleeping_databases_without_connecting_to_them(database: str) -> None:
    names = [f"shop-{number}" for number in range(1_000)]
    known = FakeSleepSource({**dict.fromkeys(names, ASLEEP), "awake": AWAKE}, dict.fromkeys(names, QUIET))
    async with (
        silent_server() as silent,
        multidb_site(
            {"awake": await make_healthy(database), **dict.fromkeys(names, silent.dsn)}, sleep_view=known.sleep_view()
        ) as site,
        site.api_client(TOKENS["viewer"]) as program,
        site.browser() as viewer,
    ):
        response = (await program.get("/admin/api/v1/databases")).json()
        await log_in(viewer, TOKENS["viewer"])
        page = (await viewer.get("/admin/")).text
    assert (silent.connections, known.woken) == ([], [])
    assert [each["state"] for each in response["databases"]] == ["ok", *["asleep"] * 1_000]
    assert [each["asleep"] for each in response["databases"][:2]] == [None, {"seen_age_s": 120, "next_visit_s": 180}]
    schema = {
        "$ref": "#/components/schemas/DatabaseList",
        "components": make_strict(document(multidb=True))["components"],
    }
    Draft202012Validator(schema).validate({**response, "databases": response["databases"][:2]})
    assert "Nothing needs attention in 1,001 databases" in page
    assert "1,000 of 1,001 databases are sleeping" in page
    assert "last seen 2 min ago, next check in 3 min" in page


async def test_state_of_a_sleeping_database_depends_on_cached_problems_and_missed_checks() -> None:
    samples = {
        "dead": [
            Gauge("relay.dead.letters", "billing", "", 5_000),
            Gauge("relay.count.capped", "billing", "dead", 1),
            Gauge("relay.backlog.blocked", "billing", "", 7),
        ],
        "later": [Gauge("relay.backlog.scheduled", "billing", "", 3)],
    }
    dead = make_finding("dead_letters", "billing", "5,000+ dead letters", "run `relay dead list`")
    unseen = {
        "lost": SleepState(asleep=True, seen_age_s=631, next_visit_s=0),
        "new": SleepState(asleep=True, seen_age_s=math.inf, next_visit_s=0),
    }
    known = FakeSleepSource(dict.fromkeys(samples, ASLEEP) | unseen, samples, {"dead": CachedFindings([dead])})
    async with (
        silent_server() as silent,
        multidb_site(dict.fromkeys(known.states, silent.dsn), sleep_view=known.sleep_view()) as site,
    ):
        found = await list_databases(site)
    assert [(name, each["state"], *(f["code"] for f in each["findings"])) for name, each in found.items()] == [
        ("lost", "unavailable", "database_unavailable"),
        ("new", "awaited"),
        ("dead", "attention", "dead_letters"),
        ("later", "asleep"),
    ]
    assert found["dead"]["backlog"].items() >= {"dead": 5_000, "blocked": 7, "capped": ["dead"]}.items()
    assert found["dead"]["remarks"][0]["sentence"] == "5,000+ dead letters: run `relay dead list --database dead`"
    assert found["later"]["backlog"].items() >= {"scheduled": 3, "retrying": 0}.items()
    assert found["new"]["asleep"]["seen_age_s"] is None


@pytest.mark.parametrize(("name", "base"), [("", "/admin"), ("north", "/admin/databases/north")])
async def test_auto_refresh_shows_a_sleep_notice_without_connecting_to_the_database(name: str, base: str) -> None:
    async with (
        silent_server() as silent,
        multidb_site({name: silent.dsn}, sleep_view=FakeSleepSource({name: ASLEEP}).sleep_view(), timeout_s=1) as site,
        site.browser() as viewer,
    ):
        assert (await viewer.get(f"{base}/", headers={REFRESH_HEADER: "1"})).status_code == 303
        await log_in(viewer, TOKENS["viewer"])
        for path in ("/", "/attempts"):
            response = await viewer.get(base + path, headers={REFRESH_HEADER: "1"})
            assert "This database is sleeping: last seen 2 min ago, next check in 3 min" in response.text
    assert silent.connections == []


async def test_opening_a_page_queries_a_sleeping_database_and_then_disconnects(
    database: str, connection: Connection
) -> None:
    await connection.execute(_VISITED)
    known = FakeSleepSource({"": ASLEEP})
    async with multidb_site({"": database}, sleep_view=known.sleep_view()) as site, site.browser() as viewer:
        await log_in(viewer, TOKENS["viewer"])
        page = (await viewer.get("/admin/")).text
        await until(connection, _CONNECTED, 0, "relay web")
        async with site.api_client(TOKENS["viewer"]) as program:
            status = (await program.get("/admin/api/v1/status")).json()
        known.states[""] = AWAKE
        refreshed = (await viewer.get("/admin/", headers={REFRESH_HEADER: "1"})).text
    assert [
        each for each in ("Nothing needs attention", "This database is sleeping", "by relay-7") if each not in page
    ] == []
    assert (status["asleep"]["seen_by"], known.woken) == ("relay-7", [])
    assert ('id="live"' in refreshed, 'id="asleep"' in refreshed) == (True, False)


async def test_write_through_the_api_or_dashboard_wakes_the_affected_database(seeded_dsns: dict[str, str]) -> None:
    known = FakeSleepSource(dict.fromkeys(seeded_dsns, ASLEEP))
    async with (
        multidb_site(seeded_dsns, sleep_view=known.sleep_view()) as site,
        site.api_client(TOKENS["admin"]) as program,
        site.api_client(TOKENS["viewer"]) as reader,
        site.browser() as admin,
    ):
        redrive = "/admin/api/v1/databases/south/dead/redrive"
        assert (await reader.post(redrive, json={"destination": "billing"})).status_code == 403
        assert (await program.post(redrive, json={"destination": "billing"})).status_code == 200
        assert known.woken == ["south"]
        await log_in(admin, TOKENS["admin"])
        preview = await admin.get("/admin/all/destinations/billing/pause")
        data = {"form_token": form_token(preview)}
        assert (await admin.post("/admin/databases/north/destinations/billing/pause", data=data)).status_code == 303
        assert known.woken == ["south", "north"]
        await admin.post("/admin/all/destinations/billing/resume", data=data)
        assert sorted(known.woken[2:]) == ["north", "south"]


async def test_pool_of_a_finished_request_closes_while_a_pool_in_use_stays_open(
    database: str, connection: Connection
) -> None:
    create = partial(create_pool, on_warning=print, stay_connected=False)
    directory = await load_directory({"slow": database, "quick": database}, sleeps=True)
    pools = DatabasePools(directory, lambda section: create(section, section.name))

    async def quick() -> None:
        await (await pools.get("quick")).transact(("replicas", {}))

    async with pools.open():
        held = await pools.get("slow")
        await asyncio.create_task(quick())
        await until(connection, _CONNECTED, 0, "quick")
        assert await held.transact(("replicas", {})) == [[]]
