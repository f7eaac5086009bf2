"""The dashboard overview, `relay status`, `relay check` and the gauges report totals across all endpoints."""

import html
import json
import random
import re

import pytest

from relay.database.clock import DatabaseClock
from relay.endpoints.counts import EndpointCounts, format_summary
from relay.endpoints.scope import TenantScope
from relay.maintenance.gauges import Sampler
from relay.operator.status.snapshot import load_status
from relay.operator.status.traffic import load_traffic
from relay.telemetry.counters import Counters
from relay.web.admin import chart
from tests.integration.cli.output import cells
from tests.integration.endpoints.commands import run_json, run_text
from tests.support.endpoints.outage import STATES, SUMMARY_LINE, add_failing_endpoints, seed_outage
from tests.support.endpoints.policy import POLICY
from tests.support.endpoints.rows import DEAD, job
from tests.support.installation import Installation
from tests.support.queries import Connection
from tests.support.web.dashboard import TOKENS, log_in, site


@pytest.fixture
async def names(acme: TenantScope, connection: Connection) -> dict[str, str]:
    """Simulates an endpoint outage, and returns the endpoint names by tenant."""
    return await seed_outage(acme, connection)


async def overview(database: str) -> str:
    async with site(database, endpoints=POLICY) as found, found.browser() as viewer:
        await log_in(viewer, TOKENS["viewer"])
        return (await viewer.get("/admin/")).text


def sampler(scope: TenantScope, tally: Counters) -> Sampler:
    return Sampler(
        scope.database, tally, locked_by="a", clock=DatabaseClock(), every_s=lambda: 3600.0, rng=random.Random(1)
    )


@pytest.mark.usefixtures("names")
async def test_status_summarizes_all_endpoints_in_one_row(installation: Installation) -> None:
    text = await run_text(installation, "status")
    assert (cells(text, "ep.*")["WAITING"], f"\n  {STATES}\n" in text, "no destination" in text) == ("5", True, False)
    endpoints = (await run_json(installation, "status"))["endpoints"]
    assert (endpoints["counts"]["pending"], endpoints["counts"]["blocked"], endpoints["outage"]) == (3, 2, None)


@pytest.mark.usefixtures("names")
async def test_check_summarizes_endpoints_and_warns_that_no_replica_serves_them(installation: Installation) -> None:
    text = await run_text(installation, "check --json")
    found = {each["subject"]: (each["level"], each["sentence"]) for each in map(json.loads, text.splitlines())}
    assert "tenant endpoints only; longest deadline 60 s" in text
    assert (found["tenants"], found["served"][0]) == (("ok", SUMMARY_LINE), "warning")


async def test_each_endpoint_count_on_the_overview_links_to_the_matching_list(
    database: str, names: dict[str, str]
) -> None:
    async with site(database, endpoints=POLICY) as found, found.browser() as viewer:
        await log_in(viewer, TOKENS["viewer"])
        page = (await viewer.get("/admin/")).text
        [counts] = re.findall(r'<span class="hint">(<a href="/admin/endpoints">.*)</span>', page)
        assert re.sub("<.*?>", "", counts) == f"{STATES}; view jobs"
        *lists, jobs = map(html.unescape, re.findall('href="(.*?)"', counts))
        waiting = (await viewer.get(jobs)).text
        shown = [(await viewer.get(path)).text for path in lists]
    assert [[tenant for tenant in names if names[tenant] in each] for each in shown] == [[*names], ["acme"], ["globex"]]
    assert "5 shown" in waiting
    assert not re.search("no job is waiting|waiting behind", page)
    assert "No replica serves this database" in page


@pytest.mark.usefixtures("names")
async def test_endpoint_failures_raise_a_warning_only_if_many_tenants_are_affected(
    installation: Installation, database: str, connection: Connection
) -> None:
    assert "active endpoints are failing" not in await overview(database)
    await add_failing_endpoints(connection, 4)
    for text in (
        await overview(database),
        await run_text(installation, "status"),
        await run_text(installation, "check"),
    ):
        assert "5 of 6 active endpoints are failing" in text


@pytest.mark.usefixtures("names")
async def test_traffic_charts_and_gauges_include_endpoints(acme: TenantScope, connection: Connection) -> None:
    await job(connection, "initech", DEAD)
    tally = Counters([])
    tally.endpoints.delivered, tally.endpoints.failed["status"] = 9, 3
    tally.endpoints.discarded["forbidden"] += 1
    tally.endpoints.attempt_s.add(0.02)
    await (one := sampler(acme, tally)).step()
    [step] = [each for each in await load_traffic(acme.database, "1h") if each.delivered]
    assert (step.delivered, step.failed, step.backlog, step.dead, step.p50_s is None) == (9, 3, 5, 1, False)
    gauges = {(each.name, each.state): each.value for each in one.gauges if re.search("endpoint|tenant", each.name)}
    assert gauges == {
        **{("relay.endpoints", state): 1 for state in ("active", "failing", "disabled")},
        ("relay.endpoints", "paused"): 0,
        ("relay.endpoint.backlog", ""): 5,
        ("relay.endpoint.dead_letters", ""): 1,
        ("relay.tenants.failing", ""): 1,
        ("relay.tenants.newly_failing", ""): 0,
    }
    found = await load_status(acme.database, 0)
    assert found.endpoints is not None
    assert found.endpoints.last_hour is not None
    assert (found.destinations, found.endpoints.last_hour.attempts) == ([], 12)


@pytest.mark.usefixtures("names")
async def test_idle_replica_takes_no_new_sample_when_only_endpoint_jobs_are_waiting(
    acme: TenantScope, connection: Connection
) -> None:
    await (one := sampler(acme, Counters([]))).step()
    await connection.execute("DELETE FROM outbox.sample")
    await one.step()
    assert await (await connection.execute("SELECT FROM outbox.sample")).fetchall() == []


@pytest.mark.usefixtures("names")
async def test_endpoint_counts_are_capped_and_exclude_a_destination_whose_name_starts_with_ep(
    acme: TenantScope, connection: Connection
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name) VALUES ('epay')")
    for _ in range(8):
        await job(connection, "acme", entity_key="order-1", destination="epay")
    [whole], [cut] = await acme.database.transact(
        ("endpoint_counts", {"limit": 4, "cap": 4}), ("endpoint_counts", {"limit": 2, "cap": 2})
    )
    assert format_summary(whole.into(EndpointCounts)) == SUMMARY_LINE
    assert (cut.total, cut.more, cut.pending, cut.waiting_more) == (2, True, 2, True)


async def test_backlog_chart_does_not_draw_a_minute_without_a_sample_as_zero(
    acme: TenantScope, connection: Connection
) -> None:
    await sampler(acme, Counters([])).step()
    await connection.execute("UPDATE outbox.sample SET taken_at = now() - interval '1 min'")
    # In successive minutes: five jobs were waiting, no replica was running, and no jobs were waiting. In the last
    # minute, a replica has recorded its attempts but has not taken a backlog sample yet.
    await connection.execute(
        "INSERT INTO outbox.traffic (step, at, destination, delivered, backlog)"
        " SELECT 'minute', date_trunc('minute', taken_at) + (1 - ago) * interval '1 min', 'ep.*', 1, backlog"
        " FROM outbox.sample, (VALUES (4, 5), (2, 0), (0, 0)) AS v (ago, backlog)"
    )
    lines = chart.waiting(await load_traffic(acme.database, "1h")).lines["backlog"]
    assert [re.findall(r",(\S+)", points) for points in lines] == [["0.0"] * 2, ["120.0"] * 2]
