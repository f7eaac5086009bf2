"""Backward compatibility: the API still returns every key of release c051702, with the same meaning."""

from pathlib import Path

import pytest
import yaml
from jsonschema import Draft202012Validator

from relay.telemetry.counters import Counters
from relay.web.admin.local import MINUTES, LocalState, Minute
from tests.integration.web.openapi import DOCUMENT
from tests.support.queries import one
from tests.support.web.dashboard import TOKENS
from tests.support.web.seed import record_traffic


@pytest.fixture
async def program(dashboard):
    async with dashboard.api_client(TOKENS["admin"]) as program:
        program.base_url = f"{dashboard.origin}/admin/api/v1"
        yield program


def count(tally, destination, *, delivered=0, failed=0, duration_s=0.02):
    counts = tally.by_destination[destination]
    counts.delivered += delivered
    counts.failed["status"] += failed
    for _ in range(delivered + failed):
        counts.attempt_s.add(duration_s)


async def test_responses_match_the_schema_of_release_c051702(program, seeded):
    released = yaml.safe_load(Path(__file__).with_name("c051702.yaml").read_text())
    ids = [*seeded.heads, seeded.overtaken, seeded.done, seeded.waits, seeded.binary, seeded.unrouted]
    for schema, method, path, body in [
        ("Overview", "GET", "/status", None),
        ("Traffic", "GET", "/traffic?destination=billing", None),
        ("Letters", "GET", "/dead?limit=2", None),
        ("Jobs", "GET", "/jobs?key=dead-1", None),
        ("Jobs", "GET", f"/jobs?key={seeded.unrouted}", None),
        ("Report", "POST", "/dead/redrive", {"ids": ids[:1], "force": True, "delivered": True, "why": "a", "by": "b"}),
        ("Report", "POST", "/dead/discard", {"ids": ids[1:2]}),
        ("Cancelled", "POST", f"/jobs/{seeded.waits}/cancel", None),
        ("Paused", "POST", "/destinations/billing/pause", None),
        ("Paused", "POST", "/destinations/billing/resume", None),
        *(("Opened", "GET", f"/jobs/{job}", None) for job in ids),
        ("Operations", "GET", "/operations", None),
        ("Error", "GET", "/jobs/999999", None),
    ]:
        response = await program.request(method, path, json=body)
        Draft202012Validator({"$ref": f"#/components/schemas/{schema}", **released}).validate(response.json())


def test_openapi_document_marks_the_deprecated_keys():
    traffic = DOCUMENT["paths"]["/v1/traffic"]["get"]["responses"]["200"]["content"]["application/json"]["schema"]
    schemas = [traffic, *DOCUMENT["components"]["schemas"].values()]
    marked = {key for schema in schemas for key, each in schema.get("properties", {}).items() if each.get("deprecated")}
    assert marked == {"breaker", "success_ratio", "replica", "minutes", "history", "holds_lane", "redrive", "behind"}


@pytest.mark.usefixtures("seeded")
async def test_minutes_and_success_ratio_keys_cover_only_the_replica_that_serves_the_request(
    program, dashboard, connection
):
    await record_traffic(connection)
    count(dashboard.counters, "billing", delivered=3, failed=1)
    destinations = (await program.get("/status")).json()["destinations"]
    ratios = {each["status"]["name"]: each["success_ratio"] for each in destinations}
    assert ratios == {"billing": 0.75, "search": None, "shipping": None}
    traffic = (await program.get("/traffic?period=7d")).json()
    assert [(each["ago"], each["delivered"]) for each in traffic["minutes"]] == [
        *((ago, 0) for ago in range(59, 0, -1)),
        (0, 3),
    ]


def test_per_minute_statistics_expire_after_an_hour():
    tally = Counters(["a"])
    local = LocalState(tally, list)
    count(tally, "a", failed=2)
    local.end_minute()
    tally.add_destinations(["b"])
    count(tally, "a", delivered=2)
    count(tally, "b", delivered=2, duration_s=0.7)
    assert local.minutes("a")[-2:] == [
        Minute(1, 0, 2, pytest.approx(0.0175), pytest.approx(0.02425)),
        Minute(0, 2, 0, pytest.approx(0.0175), pytest.approx(0.02425)),
    ]
    assert local.minutes(None)[-1] == Minute(0, 4, 0, pytest.approx(0.025), pytest.approx(0.95))
    assert local.minutes("unknown")[-1] == Minute(0, 0, 0, None, None)
    for _ in range(MINUTES - 2):
        local.end_minute()
    assert local.success_ratios() == {"a": 0.5, "b": 1}
    local.end_minute()
    assert local.success_ratios() == {"a": 1, "b": 1}
    local.end_minute()
    assert local.success_ratios() == {}


async def test_job_history_lists_the_jobs_operations_newest_first(program, seeded):
    job, other = seeded.loose
    await program.post("/dead/redrive", json={"ids": [job, other]})
    await program.post(f"/jobs/{job}/cancel")
    history = (await program.get(f"/jobs/{job}")).json()["history"]
    assert [(each["verb"], each["job_id"]) for each in history] == [("cancel", job), ("redrive", job)]


async def test_job_search_by_key_or_id_returns_the_deprecated_lane_fields(program, seeded):
    for key, wanted in {
        "dead-1": [(seeded.heads[0], True, False, 6)],
        seeded.heads[1]: [(seeded.heads[1], True, False, 7)],
        seeded.done: [(seeded.done, False, False, None)],
        "nothing": [],
        0: [],
        999_999: [],
        10**30: [],
    }.items():
        jobs = (await program.get("/jobs", params={"key": key})).json()["jobs"]
        assert [(job["id"], job["holds_lane"], job["redrive"], job["behind"]) for job in jobs] == wanted


async def test_numeric_key_search_prefers_idempotency_keys_to_ids_and_respects_filters(program, seeded, connection):
    first, second, _ = seeded.heads
    insert = "INSERT INTO outbox.job (topic, idempotency_key, payload) VALUES ('t', %s, '{}') RETURNING id"
    [keyed] = await one(connection, insert, str(first))
    assert [job["id"] for job in (await program.get(f"/jobs?key={first}")).json()["jobs"]] == [keyed]
    assert (await program.get(f"/jobs?key={second}&destination=search")).json()["jobs"] == []
