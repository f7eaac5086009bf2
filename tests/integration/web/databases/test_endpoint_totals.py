"""The overview of all databases counts the jobs of endpoints."""

import re

import pytest

from relay.telemetry.counters import Gauge
from tests.integration.web.databases.outboxes import list_databases
from tests.support.databases import connected, silent_server
from tests.support.endpoints.rows import BLOCKING, URL, job
from tests.support.endpoints.tenants import add
from tests.support.samples import ASLEEP
from tests.support.web.dashboard import TOKENS, log_in, multidb_site
from tests.support.web.fake_sleep import FakeSleepSource


async def read_rows(site):
    """Returns the text of each table row's cells, by the row's name and the column."""
    async with site.browser() as viewer:
        await log_in(viewer, TOKENS["viewer"])
        page = re.sub(r"</?(a|div|span)\b[^>]*>", "", (await viewer.get("/admin/")).text)
    return {
        name.strip(): {label: text.strip() for label, text in re.findall(r'data-label="([^"]+)"[^>]*>([^<]*)', cells)}
        for name, cells in re.findall(r'(?s)scope="row">([^<]*)(.*?)</tr>', page)
    }


async def test_waiting_and_dead_jobs_of_endpoints_count_toward_their_database(seeded_dsns):
    async with connected(seeded_dsns["north"]) as connection:
        await add(connection, "acme", URL)
        for state in (BLOCKING, {}, {}):
            await job(connection, "acme", state, entity_key="order-1", topic="invoice.sent")
    async with multidb_site(seeded_dsns) as site:
        listed, rows = await list_databases(site, wait_for="north"), await read_rows(site)
    assert [listed["north"]["endpoints"][count] for count in ("waiting", "dead")] == [2, 1]
    for column, count in (("Waiting", 2), ("Dead", 1)):
        assert int(rows["north"][column]) - int(rows["south"][column]) == int(rows["All endpoints"][column]) == count


@pytest.mark.parametrize(
    ("gauge", "state", "dead"),
    [
        (Gauge("relay.endpoints", "", "active", 1), "Asleep", "0"),
        (Gauge("relay.endpoints", "", "failing", 1), "Endpoint failures", "0"),
        (Gauge("relay.endpoint.dead_letters", "", "", 3), "Endpoint failures", "3"),
    ],
)
async def test_sleeping_database_shows_the_endpoints_in_its_last_sample(gauge, state, dead):
    sample = [gauge, Gauge("relay.endpoint.backlog", "", "", 2_000), Gauge("relay.count.capped", "ep.*", "waiting", 1)]
    sleep_view = FakeSleepSource({"shop": ASLEEP}, {"shop": sample}).sleep_view()
    async with silent_server() as silent, multidb_site({"shop": silent.dsn}, sleep_view=sleep_view) as site:
        row = (await read_rows(site))["shop"]
    assert (row["State"].startswith(state), row["Waiting"], row["Dead"]) == (True, "2,000+", dead)
