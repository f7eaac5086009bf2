"""The planner chooses the indexes for a job search, and matches cursors to its scans."""

import pytest

from relay.operator.jobs.search.cursor import Cursor, CursorMismatchError, Position, parse_cursor
from relay.operator.jobs.search.plan import Facts, IndexScan, plan, resume
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection

ANY, ENTITY, TENANT = Selection(), Selection(entity_key="e"), Selection(tenant="acme")
BOTH = Selection(entity_key="e", tenant="acme")
PLAIN, INDEXED = Facts(), Facts(frozenset({"job_tenant", "job_entity", "job_dead_entity"}))

PLANS = [
    (JobQuery(), PLAIN, "all by newest"),
    (JobQuery(ANY, "done", sort="oldest"), PLAIN, "all by oldest"),
    (JobQuery(), Facts(boundary_id=7), "all by newest; all by oldest:stragglers"),
    (JobQuery(Selection(ids=(1,))), PLAIN, "ids by oldest"),
    (JobQuery(ANY, "pending"), PLAIN, "due by claim"),
    (JobQuery(ANY, "blocked"), PLAIN, "all_lanes by lane"),
    (JobQuery(ANY, "waiting"), PLAIN, "all_lanes by lane; due by claim:unordered"),
    (JobQuery(ANY, "running"), Facts(boundary_id=7), "running by oldest"),
    (JobQuery(ANY, "unrouted"), PLAIN, "unrouted by oldest"),
    (JobQuery(ANY, "dead"), PLAIN, "dead by destination"),
    (JobQuery(ANY, "waiting", sort="newest"), PLAIN, "sort(all_lanes, due) or all by newest"),
    (JobQuery(TENANT), PLAIN, "all by newest"),
    (JobQuery(TENANT), INDEXED, "tenant by newest"),
    (JobQuery(TENANT, "pending"), INDEXED, "tenant by newest"),
    (JobQuery(Selection(tenant="acme", destination="shop"), "pending"), INDEXED, "due by claim"),
    (JobQuery(TENANT, "dead"), INDEXED, "dead_skipping_endpoints by destination"),
    (JobQuery(ENTITY), PLAIN, "all by newest"),
    (JobQuery(ENTITY), INDEXED, "sort(entity_unrouted, entity_lanes_by_id, entity_dead, entity_finished) by newest"),
    (JobQuery(ENTITY, "done"), INDEXED, "sort(entity_finished) by newest"),
    (JobQuery(ENTITY, "dead"), PLAIN, "dead by destination"),
    (JobQuery(ENTITY, "dead"), INDEXED, "entity_dead by destination"),
    (JobQuery(ENTITY, "waiting"), PLAIN, "entity_lanes by destination"),
    (JobQuery(ENTITY, "pending"), PLAIN, "sort(entity_lanes) or due by claim"),
    (JobQuery(ENTITY, "unrouted"), PLAIN, "sort(entity_unrouted) by oldest"),
    (JobQuery(BOTH, "pending"), INDEXED, "sort(entity_lanes_by_id) by newest"),
    (JobQuery(TENANT, sort="newest", tenant_view=True), PLAIN, "tenant by newest"),
    (JobQuery(TENANT, "dead", sort="newest", tenant_view=True), PLAIN, "endpoints_dead by newest"),
    (JobQuery(BOTH, "blocked", sort="newest", tenant_view=True), PLAIN, "entity_lanes_by_id by newest"),
    (
        JobQuery(TENANT, "pending", sort="newest", tenant_view=True),
        PLAIN,
        "sort(endpoints_unfinished) or tenant by newest",
    ),
]


def describe(scan):
    if isinstance(scan, IndexScan):
        return scan.statement.removeprefix("scan_")
    fallback = f" or {describe(scan.fallback)}" if scan.fallback else ""
    return f"sort({', '.join(map(describe, scan.inputs))}){fallback}"


@pytest.mark.parametrize(("query", "facts", "expected"), PLANS)
def test_job_query_uses_the_expected_index_scans(query, facts, expected):
    assert "; ".join(f"{describe(scan)} by {scan.name}" for scan in plan(query, facts)) == expected


def test_cursor_resumes_the_scan_that_created_it():
    cursor = parse_cursor(Cursor(Position(7, "shop"), "claim:unordered").encode())
    [scan] = resume(plan(JobQuery(ANY, "waiting"), PLAIN), cursor)
    assert (scan.statement, scan.start) == ("scan_due", Position(7, "shop"))


@pytest.mark.parametrize("name", ["newest", "lane", "claim:unordered"])
def test_cursor_from_another_scan_is_rejected(name):
    with pytest.raises(CursorMismatchError):
        resume(plan(JobQuery(ANY, "pending"), PLAIN), Cursor(Position(7), name))
