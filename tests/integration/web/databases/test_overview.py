"""The database list in the API and the dashboard, and pausing a destination in all databases."""

import asyncio
import re

import httpx
import pytest
from jsonschema import Draft202012Validator  # type: ignore[import-untyped]
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.web.admin.multidb.summary import DatabaseSummary
from relay.web.admin.multidb.summary_cache import SummaryCache
from relay.web.admin.openapi import document
from tests.integration.web.databases.outboxes import list_databases, make_healthy
from tests.integration.web.openapi import make_strict
from tests.support.databases import PASSWORD, connected, silent_server
from tests.support.queries import Connection, rows, until
from tests.support.waiting import eventually
from tests.support.web.dashboard import (
    ENDPOINTS_TOKEN,
    TOKENS,
    ServedDashboard,
    form_token,
    load_directory,
    log_in,
    multidb_site,
)

_PAUSED = "SELECT name, paused_why FROM outbox.destination WHERE name = 'billing' AND paused_at IS NOT NULL"


@pytest.mark.usefixtures("_replica_heartbeats")
async def test_database_list_shows_unhealthy_databases_first_with_their_causes(
    seeded_dsns: dict[str, str], database: str, new_database: str
) -> None:
    gone = make_conninfo(database, dbname="gone", password=PASSWORD)
    dsns = {
        "a-well": await make_healthy(database),
        "north": seeded_dsns["north"],
        "x-gone": gone,
        "y-new": new_database,
    }
    async with multidb_site(dsns) as site, site.api_client(TOKENS["viewer"]) as program, site.browser() as viewer:
        response = await program.get("/admin/api/v1/databases")
        await log_in(viewer, TOKENS["viewer"])
        page = (await viewer.get("/admin/")).text
    schema = {
        "$ref": "#/components/schemas/DatabaseList",
        "components": make_strict(document(multidb=True))["components"],
    }
    Draft202012Validator(schema).validate(response.json())
    found = response.json()["databases"]
    states = [("x-gone", "unavailable"), ("y-new", "unavailable"), ("north", "attention"), ("a-well", "ok")]
    assert [(each["name"], each["state"]) for each in found] == states
    assert 'database "gone" does not exist' in found[0]["remarks"][0]["sentence"]
    assert "`relay migrate --database y-new`" in found[1]["remarks"][0]["sentence"]
    assert [(each["backlog"]["dead"], each["backlog"]["blocked"]) for each in found[2:]] == [(6, 20), (0, 0)]
    assert re.findall(r'scope="row"><a href="/admin/databases/([\w-]+)/"', page) == [name for name, _ in states]
    assert "3 of 4 databases need attention" in page
    assert "/pause" not in page
    assert PASSWORD not in page + response.text


async def test_database_that_was_never_synced_is_listed_with_sync_advice(database: str) -> None:
    async with multidb_site({"north": database}) as site:
        unserved, *unsynced = (await list_databases(site))["north"]["remarks"]
    assert unserved["sentence"].startswith("no replica serves this database")
    assert [each["destination"] for each in unsynced] == ["billing", "search"]
    assert "run `relay sync --database north`" in unsynced[0]["sentence"]


@pytest.mark.usefixtures("_replica_heartbeats")
async def test_unresponsive_database_is_listed_without_blocking_the_other_databases(database: str) -> None:
    async with (
        silent_server() as silent,
        multidb_site({"well": await make_healthy(database), "silent": silent.dsn}, wait_s=0.1) as site,
        site.browser() as viewer,
    ):
        assert list(await list_databases(site, wait_for="well")) == ["silent", "well"]
        await log_in(viewer, TOKENS["viewer"])
        page = (await viewer.get("/admin/")).text
        await silent.asked.wait()
    assert re.search(r'No response yet[^<]*<a href="/admin/databases/silent/">', page)
    assert PASSWORD not in page
    # All HTTP requests shared a single attempt to query the unresponsive database.
    assert len(silent.connections) == 1


async def test_duplicate_entry_for_a_database_is_reported_and_has_no_backlog(seeded_dsns: dict[str, str]) -> None:
    async with multidb_site({"north": seeded_dsns["north"], "again": seeded_dsns["north"]}) as site:
        found = await list_databases(site)
    [second] = [each for each in found.values() if each["backlog"] is None]
    assert second["remarks"][0]["sentence"].startswith("the same database as ")


async def test_database_that_stops_responding_is_listed_as_awaited_with_its_last_counts(database: str) -> None:
    summaries = asyncio.Queue[DatabaseSummary]()
    summaries.put_nowait(DatabaseSummary("north", "ok", replicas=2))
    survey = SummaryCache(await load_directory({"north": database}), lambda _: summaries.get(), wait_s=0.05)

    async def has_latest_summary() -> bool:
        return [(each.state, each.replicas) for each in await survey.summaries()] == [("awaited", 2)]

    await eventually(has_latest_summary)
    await survey.clear()


async def test_listing_databases_leaves_no_connection_open(
    dashboard: ServedDashboard, seeded_dsns: dict[str, str], connection: Connection
) -> None:
    assert all(each["backlog"] for each in (await list_databases(dashboard)).values())
    names = [conninfo_to_dict(dsn)["dbname"] for dsn in seeded_dsns.values()]
    await until(connection, "SELECT count(*) = 0 FROM pg_stat_activity WHERE datname = ANY(%s)", names)


async def test_database_list_page_is_paginated_and_shows_invalid_list_rows(database: str) -> None:
    query = (
        "SELECT 'shop-' || n AS name, 'gone' AS dbname FROM generate_series(100, 399) n UNION ALL SELECT '<b>', 'gone'"
    )
    async with (
        multidb_site({}, listed={"dsn": database, "query": query}, wait_s=0.01) as site,
        site.browser() as viewer,
    ):
        await log_in(viewer, TOKENS["viewer"])
        first, last, found = [(await viewer.get(f"/admin/?{each}")).text for each in ("", "page=6", "search=SHOP-25")]
        assert (await viewer.get("/admin/?page=0")).status_code == 400
    assert [page.count('scope="row"') for page in (first, last, found)] == [50, 50, 10]
    assert ["Next page" in page for page in (first, last, found)] == [True, False, False]
    assert re.search(r"databases\.listed: [^<]*&lt;b&gt;", first)


async def test_database_list_and_pause_in_all_databases_require_authorization(
    dashboard: ServedDashboard, anonymous: httpx.AsyncClient, viewer: httpx.AsyncClient, admin: httpx.AsyncClient
) -> None:
    for token, status in ((None, 401), (ENDPOINTS_TOKEN, 403)):
        async with dashboard.api_client(token) as program:
            assert (await program.get("/admin/api/v1/databases")).status_code == status
    assert (await anonymous.get("/admin/")).status_code == 303
    data = {"form_token": form_token(await viewer.get("/admin/"))}
    for path in ("/admin/all/destinations/billing/pause", "/admin/all/destinations/billing/resume"):
        summaries = [await viewer.get(path), await viewer.post(path, data=data), await admin.post(path, data=data)]
        assert [each.status_code for each in summaries] == [403, 403, 403]


@pytest.mark.usefixtures("_replica_heartbeats")
async def test_database_with_parked_jobs_needs_attention(database: str, connection: Connection) -> None:
    await make_healthy(database)
    await connection.execute("""
        INSERT INTO outbox.job (destination, topic, payload, run_at) VALUES ('billing', 't', '{}', now() + '1 h');
        INSERT INTO outbox.unlisted_topic VALUES ('billing', 't');
        INSERT INTO outbox.parked_job SELECT 'billing', 't', max(id), 0 FROM outbox.job""")
    async with multidb_site({"north": database}) as site, site.browser() as viewer:
        await log_in(viewer, TOKENS["viewer"])
        page, detail = await viewer.get("/admin/"), await viewer.get("/admin/databases/north/destinations/billing")
    assert "Needs attention" in page.text
    assert "Jobs are waiting for a replica that lists the topic t." in page.text
    assert "stuck until a replica lists the topic" in detail.text.lower()


async def test_pause_in_all_databases_applies_where_possible_and_reports_failures(seeded_dsns: dict[str, str]) -> None:
    gone = make_conninfo(seeded_dsns["north"], dbname="gone")
    async with (
        multidb_site({"gone": gone, **seeded_dsns}) as site,
        site.browser() as admin,
        connected(seeded_dsns["north"]) as north,
        connected(seeded_dsns["south"]) as south,
    ):
        await log_in(admin, TOKENS["admin"])
        assert (await admin.get("/admin/all/destinations/biling/pause")).status_code == 404
        preview = await admin.get("/admin/all/destinations/billing/pause")
        assert "billing is paused in 0 of 3 databases; its state in 1 of them is unknown" in preview.text
        assert await rows(north, _PAUSED) == []
        data = {"form_token": form_token(preview), "why": "maintenance"}
        done = await admin.post(preview.url, data=data)
        assert "billing is paused in 2 of 3 databases" in done.text
        assert ">gone</a>: " in done.text
        assert await rows(north, _PAUSED) == await rows(south, _PAUSED) == [("billing", "maintenance")]
        assert "in 2 of 2" in (await admin.get("/admin/")).text
        await admin.post("/admin/all/destinations/billing/resume", data=data)
        assert await rows(north, _PAUSED) == await rows(south, _PAUSED) == []
