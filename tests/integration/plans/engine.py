"""Parameters for the query plan tests in test_plans.py, mostly for the statements that a replica runs."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from relay.database.statements import Parameters
from relay.engine.claim.store import claim_parameters
from relay.engine.dispatch.failure_detector import FailedAttempt
from relay.engine.fleet.health_reports import read_health_statement
from relay.engine.lanes.locking import lane_parameters
from relay.engine.lease_owner import token_parameters
from relay.engine.leases.store import policy_parameters
from relay.engine.retries.recovery import RetryCursor
from relay.engine.retries.scheduler import expedite_parameters
from relay.engine.settle.refusals import refusal_statements
from relay.engine.settle.store import (
    discard_parameters,
    failure_parameters,
    outcome_parameters,
    settle_discarded_parameters,
)
from relay.model.claim import ClaimRange
from relay.model.delivery import Job, Settlement
from relay.model.discard import Discard
from relay.operator.findings.diagnosis import precheck_statement
from relay.operator.findings.facts import ExpectedConfig
from relay.text.times import EARLIEST, LATEST
from tests.support.engine.jobs import FAILURE, LEASE_S, dead, done, ranges, retry, webhook
from tests.support.engine.plan import Planner

DESTINATIONS = ("plain", "lanes", "backoff", "hot", "flight", "expired", "dead")
SCAN: Parameters = {
    "replay_id": None, "destination": "plain", "topic": None, "entity_key": None, "left": None,
    "after": datetime(2000, 1, 1, tzinfo=UTC), "until": datetime(2100, 1, 1, tzinfo=UTC), "batch_size": 64,
    "max_age_s": None,
}  # fmt: skip
MERGE: Parameters = {"destination": "plain", "actor": "test", "after": 0, "up_to": 2**62, "batch_size": 64}
LANES: Parameters = {
    "destinations": list(DESTINATIONS),
    "max_lanes": 16,
    "first_ids": None,
    "left_out": [],
    "late_ids": [1],
}
NAMED: Parameters = {"destinations": list(DESTINATIONS), "failing_ids": [1], "death_ids": [1], "lease_ids": [1]}
EARLIER: Parameters = {
    "destinations": ["plain"], "priorities": [1], "retries": [False], "after_run_at": [None], "after_id": [0],
}  # fmt: skip
COUNT_STEP: Parameters = {
    "parts": ["lanes", "pending", "dead", "unrouted", "skipped"], "destination": "", "entity_key": "", "priority": -1,
    "retries": False, "run_at": "-infinity", "id": 0, "until": None, "open_lane": None, "limit": 64, "others": [],
    "busy_from": 100, "at": "2026-01-01",
}  # fmt: skip
RULES: Parameters = {"destination": "plain", "topics": ["t"], "max_age_s": 60.0, "batch_size": 64}
UNLISTED: Parameters = {"destination": "plain", "topic": "t", "is_sender": True, "batch_size": 64}
LEASE: Parameters = {"locked_by": "first", "lease_s": LEASE_S, "inline_bytes": 1 << 20}
VISIT: Parameters = {
    "name": "r",
    "version": "1",
    "every_s": 300.0,
    "skipping": list(DESTINATIONS),
    "endpoints": True,
    "sifts": True,
    "until_idle": False,
    "maintenance_every_s": 3_600.0,
    "max_capture_retry_s": 150.0,
    "checks_catalog": True,
    "findings": None,
    "captures": "[]",
}
NONE_HELD: Parameters = {**VISIT, "held": [], "held_retries": []}
ALL_HELD: Parameters = {**VISIT, "held": list(DESTINATIONS), "held_retries": list(DESTINATIONS)}


@dataclass(frozen=True)
class Case:
    """A statement to test, and a function that returns its parameters for a given table."""

    statement: str
    parameters: Callable[[Planner], Parameters]
    # In the large table, the statement may access 1.5 times as many pages as in the small table, plus this number.
    extra: int = 60


# The `extra` page allowance for a statement that writes 64 rows. The large table's indexes have one more level, and
# earlier tests leave dead tuples. A full scan would still exceed it by thousands of pages.
WRITES = 640


def claim(*asked: ClaimRange) -> Case:
    """Returns a test case for a claim of these index ranges."""
    parameters = {**claim_parameters(asked, single_row=False), **LEASE}
    return Case("claim", lambda _: parameters, WRITES)


def in_flight(planner: Planner, destination: str) -> list[Job]:
    """Returns the 64 running jobs of a destination."""
    found = planner.fetch(
        "SELECT id, destination, topic, entity_key, idempotency_key, attempts, claims, locked_by FROM outbox.job"
        " WHERE status = 'running' AND destination = %s ORDER BY id",
        destination,
    )
    return [
        Job(id_, destination, topic, entity_key, key, "", b"", {}, attempts, claims, locked_by=locked_by)
        for id_, destination, topic, entity_key, key, attempts, claims, locked_by in found
    ]


def settle(destination: str, outcomes: Sequence[Callable[[Job], Settlement]], *, keep_done: bool = True) -> Case:
    """Returns a test case for settling 64 jobs."""

    def parameters(planner: Planner) -> Parameters:
        batch = [outcomes[job.id % len(outcomes)](job) for job in in_flight(planner, destination)]
        written = outcome_parameters(batch, keep_done=keep_done)
        return {**written, **failure_parameters(batch), "replica": "first"}

    return Case("settle", parameters, WRITES)


def settle_lanes(*, chain: bool) -> Case:
    """Returns a test case for the second statement of a settle, which advances 64 lanes."""

    def parameters(planner: Planner) -> Parameters:
        touched = {(job.destination, str(job.entity_key)): chain for job in in_flight(planner, "flight")}
        return {**lane_parameters(touched), **LEASE}

    return Case("settle_lanes", parameters, WRITES)


def leases(planner: Planner) -> Parameters:
    """Returns the parameters for 64 leases."""
    jobs = in_flight(planner, "plain")
    return {**token_parameters([job.token for job in jobs]), "lease_s": LEASE_S}


def expired(planner: Planner) -> Parameters:
    """Returns the parameters for the 16 expired leases."""
    found = planner.fetch("SELECT id, claims, locked_by FROM outbox.job WHERE destination = 'expired' ORDER BY id")
    policy = policy_parameters([webhook(name) for name in DESTINATIONS])
    tokens = [(id_, claims, locked_by) for id_, claims, locked_by in found]
    return {**token_parameters(tokens), **policy, "lease_s": LEASE_S}


def dead_letters(planner: Planner) -> Parameters:
    """Returns the parameters for 16 dead jobs that block their lane."""
    found = planner.fetch("SELECT id FROM outbox.job WHERE status = 'dead' AND holds_lane ORDER BY id LIMIT 16")
    ids = [row[0] for row in found]
    return {"ids": ids, "holding_ids": ids, "age_s": 0.0}


def refused(planner: Planner) -> Parameters:
    """Returns the parameters for 16 resent jobs whose last attempt got a 409."""
    job = Job(0, "dead", "t", None, "key", "", b"", {}, 3, 3, redrive=True)
    [(_, parameters)] = refusal_statements([Settlement(job, "dead", failure=replace(FAILURE, status=409))], "first")
    return {**parameters, "ids": dead_letters(planner)["ids"]}


def one_of_each_failed(planner: Planner) -> Parameters:
    """Returns the parameters for a failed attempt of one job of each destination and status."""
    failed = [
        FailedAttempt(id_, 0.0, FAILURE, may_be_poison=True, is_first_failure=False)
        for id_ in one_of_each(planner)["ids"]
    ]
    return read_health_statement(["dead"], [("dead", each) for each in failed])[1]


def one_of_each(planner: Planner) -> Parameters:
    """Returns the parameters for one job of each destination and status."""
    found = planner.fetch("SELECT min(id) FROM outbox.job GROUP BY destination, status ORDER BY 1")
    return {"ids": [row[0] for row in found], "cap": 10, "response_bytes": 100}


def open_breakers(planner: Planner) -> Parameters:
    """Returns the parameters for `visit_breakers`. Also records a visit, without which it would read no jobs."""
    planner.fetch(
        """INSERT INTO outbox.visit (seen_by, version, every_s, destinations, endpoints)
           VALUES ('r', '1', 300, '{}', false) ON CONFLICT DO NOTHING RETURNING true"""
    )
    return {"breakers": json.dumps({name: ["open", 1] for name in DESTINATIONS}), "soon_s": 1.0}


def one_blocked(planner: Planner) -> Parameters:
    """Returns the parameters for the last of very many blocked jobs in one lane."""
    found = planner.fetch("SELECT max(id) FROM outbox.job WHERE destination = 'hot' AND status = 'blocked'")
    return {"id": found[0][0] or 0}


def discard_one(planner: Planner) -> Parameters:
    """Returns the parameters for canceling the last blocked job of the `hot` lane."""
    cancel = {"verb": "cancel", "statuses": ["pending", "blocked", "unrouted", "dead"], "actor": "test", "why": None}
    return {"ids": [one_blocked(planner)["id"]], "destinations": ["hot"], **cancel}


def superseded(planner: Planner) -> list[Settlement]:
    """Returns settlements that discard 64 running jobs, each superseded by the next job in its lane."""
    return [
        Settlement(job, "discarded", discard=Discard(job.id, "flight", job.entity_key, "superseded", job.id + 64))
        for job in in_flight(planner, "flight")
    ]


def behind_superseded(planner: Planner) -> Parameters:
    """Returns the parameters for discarding the blocked job that follows each job from `superseded`."""
    return discard_parameters([Discard(s.job.id + 64, "flight", None, "superseded", 1) for s in superseded(planner)])


def look_ahead(planner: Planner) -> Parameters:
    """Returns the parameters for a `look_ahead` scan of the last jobs in the `hot` lane."""
    last = one_blocked(planner)["id"]
    return {**RULES, "destination": "hot", "ids": [last], "entity_keys": ["hot"], "from_positions": [last - 100]}


def resend(planner: Planner) -> Parameters:
    """Returns the parameters of all statements in relay/engine/resend, for 16 delivered jobs."""
    rows = planner.fetch("SELECT id FROM outbox.job WHERE status = 'done' ORDER BY entity_key, id DESC LIMIT 16")
    return {
        "ids": [row[0] for row in rows], "arrived": [True] * len(rows), "cap": 64, "exact": False, "force": False,
        "dry_run": False, "replay_id": None, "rate_per_s": None, "delay_s": 0.0, "actor": "ada", "why": None,
    }  # fmt: skip


def given(name: str, parameters: Parameters, *, extra: int = 60) -> Case:
    """Returns a test case whose parameters do not depend on the table's contents."""
    return Case(name, lambda _: parameters, extra)


CASES = {
    "claim, no entity": claim(*ranges("plain")),
    "claim, 64 lanes": claim(*ranges("lanes")),
    "claim, one hot lane": claim(*ranges("hot")),
    "claim, lanes in backoff": claim(*ranges("backoff")),
    "claim, lanes behind dead jobs": claim(*ranges("dead")),
    "claim, one slot": claim(*ranges("plain", free=1, width=1)),
    "claim, nothing due": claim(*ranges("flight")),
    "claim, every destination": claim(*(r for name in DESTINATIONS for r in ranges(name, free=10, width=10))),
    "claim_fast": given("claim_fast", {"destinations": ["plain"], "batch_size": 4, **LEASE}, extra=160),
    "claim_fast, lanes": given("claim_fast", {"destinations": ["lanes"], "batch_size": 4, **LEASE}, extra=160),
    "claim_fast, one hot lane": given("claim_fast", {"destinations": ["hot"], "batch_size": 4, **LEASE}, extra=160),
    "expedite_retries": given(
        "expedite_retries",
        {
            **expedite_parameters("backoff", webhook("backoff"), {}, RetryCursor(), max_due=32, immediate_only=False),
            "batch_size": 64,
        },
        extra=WRITES,
    ),
    "resume_early_try": given("resume_early_try", {"name": "backoff"}),
    "total_left": given("total_left", {"names": list(DESTINATIONS), "totals": [10] * len(DESTINATIONS)}),
    "first_due": given("first_due", {"known": ["dead"]}),
    "poll_recent": given("poll_recent", {"limit": 64}, extra=WRITES),
    "newest_due_jobs": given("newest_due_jobs", {"destinations": ["plain"], "retries": [True], "within_s": [1e9]}),
    "producer_activity": given("producer_activity", {"after_id": 0}),
    "settle, no entity": settle("plain", (done, retry)),
    "settle, lanes": settle("flight", (done, lambda job: dead(job, blocks=True))),
    "settle_done": replace(settle("flight", (done,)), statement="settle_done"),
    "settle_lanes, chained": settle_lanes(chain=True),
    "settle_lanes, queued": settle_lanes(chain=False),
    "settle_lanes, one hot lane": given("settle_lanes", {**lane_parameters({("hot", "hot"): True}), **LEASE}),
    "renew": Case("renew", leases, WRITES),
    # The allowance is larger because, in the small table, the 64 rows share a few pages of the primary key.
    "lost_leases": Case("lost_leases", leases, extra=256),
    "load_payloads": Case("load_payloads", leases, extra=256),
    "expired_leases": given("expired_leases", {"destinations": list(DESTINATIONS), "limit": 200}),
    "unacked_jobs": given("unacked_jobs", {"locked_by": ["one 1"]}),
    "reclaim": Case("reclaim", expired, WRITES),
    "stranded": given(
        "stranded", {"after_destination": "flight", "after_entity_key": "", "limit": 64, "endpoints": False}
    ),
    "blocking_dead": given("blocking_dead", {"destinations": ["dead"], "limit": 10}),
    "blocking_dead, none": given("blocking_dead", {"destinations": ["skipped"], "limit": 10}),
    "skip_dead_holders": Case("skip_dead_holders", dead_letters, WRITES),
    "settle, delivered ones deleted": settle("plain", (done, retry), keep_done=False),
    "blocked_events": given(
        "blocked_events",
        {"destinations": ["dead"], "blocked_after_s": [0.0], "after_destination": "", "after_id": 0, "limit": 10},
    ),
    "dead_events": Case("dead_events", lambda planner: {**dead_letters(planner), "required": True}),
    "refuse_resends": Case("refuse_resends", refused, WRITES),
    "prune_jobs": given("prune_jobs", {"age_s": 86_400.0, "limit": 10, "after": None, "ahead_s": 0.0}),
    "replay_scan": given("replay_scan", {**SCAN, "ids": None}),
    "replay_scan, added": given("replay_scan", {**SCAN, "ids": None, "replay_id": 1}),
    "replay_count": given("replay_count", {**SCAN, "ids": None}),
    "replay_range_size": given("replay_range_size", {"since": EARLIEST, "until": LATEST, "cap": 64}),
    "oldest_done": given("oldest_done", {}),
    "replay_next": given("replay_next", {"after": 0, "cap": 64}),
    "replay_due": given("replay_due", {"id": 1, "batch_size": 64, "start_entity_key": "", "start_position": 0}),
    "resend_plan": Case("resend_plan", resend, WRITES),
    "resend_totals": given("resend_totals", {"destination": "dead", "entity_keys": ["e1"], "positions": [0]}),
    "resend_complete": given(
        "resend_complete", {"destination": "dead", "entity_keys": ["e1"], "positions": [0], "jobs": [1]}
    ),
    "resend_start": Case("resend_start", resend, WRITES),
    "resend_follow": Case("resend_follow", resend, WRITES),
    "resend_stop": Case("resend_stop", resend, WRITES),
    "resend_restore": Case("resend_restore", resend, WRITES),
    "replay_close": given(
        "replay_close",
        {
            "id": 1,
            "after_due": True,
            "after_entity_key": "",
            "after_id": 0,
            "batch_size": 64,
            "stopping": False,
            "force": False,
        },
    ),
    "resend_restore, replay": given("resend_restore", {"replay_id": 1, "ids": [1], "actor": "ada", "why": None}),
    "prune_destination_jobs": given(
        "prune_destination_jobs",
        {"destinations": ["plain"], "age_s": 86_400.0, "limit": 10, "after": None, "ahead_s": 0.0},
        extra=40,
    ),
    "prune_attempts": given("prune_attempts", {"scanned": 20_000, "age_s": 86_400.0, "limit": 10, "after": None}),
    "old_dead": given(
        "old_dead",
        {"age_s": 0.0, "limit": 10, "scanned": 2_000, "after": None, "configured": ["dead"], "endpoints": True},
    ),
    "orphaned_responses": given("orphaned_responses", {"job_id": 0, "claim": 0, "limit": 10}),
    "orphaned_responses_by_id": Case("orphaned_responses_by_id", dead_letters),
    "clear_responses": Case("clear_responses", dead_letters, WRITES),
    "prune_dead": Case("prune_dead", dead_letters, WRITES),
    # This statement runs interactively, and its plan depends on ANALYZE's random sample. Measured costs range from 300
    # to 1,100 pages.
    "status": given("status", {"cap": 10, "running": True, "left_out": None, "large": []}, extra=2_000),
    "lanes": given("lanes", {**LANES, "show": 10, "cap": 10, "detailed": True}, extra=100),
    "unrouted": given("unrouted", {"cap": 10}),
    "finding_jobs": given("finding_jobs", {**NAMED, "running": True}, extra=400),
    "finding_topics": given("finding_topics", {"destinations": ["backoff"], "min_retries": 3}, extra=400),
    "last_deliveries": given("last_deliveries", {"destinations": list(DESTINATIONS)}, extra=200),
    "late_endpoint": given("late_endpoint", {"late_s": 300.0}),
    "finding_catalog": given("finding_catalog", {"topics": ["order.paid"]}),
    "finding_outbox": given("finding_outbox", {}),
    "may_have_findings": given(*precheck_statement(ExpectedConfig({}, 0)), extra=100),
    "table_activity": given("table_activity", {"vacuumed_at": SCAN["after"]}),
    "sampled_jobs": given("sampled_jobs", {}, extra=200),
    "route_later": given("route_later", {"after": 0, "batch_size": 10}),
    "route_skipped": given("route_skipped", {"batch_size": 64}),
    "capture_omitted": given("capture_omitted", {"jobs": 64, "topics": ["orders.created"]}),
    "newest_keys": given("newest_keys", {"limit": 64, "destinations": ["shop"]}),
    # The large table's id sequence is behind its highest id, so the statement reads the 1,000 highest jobs.
    "newest_jobs": given("newest_jobs", {"jobs": 64}),
    "validate_jobs": given("validate_jobs", {"first": 1, "last": 64}),
    "heartbeat": given(
        "heartbeat", {"name": "r", "state": "{}", "fingerprint": None, "fingerprints": None, "idle": False}
    ),
    "visit": given("visit", {**VISIT, "destinations": list(DESTINATIONS)}),
    "visit_work": given("visit_work", {**NONE_HELD, "destinations": list(DESTINATIONS)}),
    "visit_work, all held": given("visit_work", {**ALL_HELD, "destinations": list(DESTINATIONS)}),
    "visit_work, nothing due": given("visit_work", {**NONE_HELD, "destinations": ["elsewhere"]}),
    "visit_breakers": Case("visit_breakers", open_breakers),
    # The allowance covers the catalog pages that replanning outbox.route_unrouted reads after the statistics change.
    "route_failed": given("route_failed", {"batch_size": 64, "actor": "test"}, extra=160),
    "merge_record_jobs": given("merge_record_jobs", {**MERGE, "routed_since": SCAN["after"]}),
    # Without statistics, the plan may look up the subscribers once for each of the 64 jobs.
    "merge_missing": given("merge_missing", MERGE, extra=256),
    "unknown_addressing": given(
        "unknown_addressing", {**MERGE, "source": "plain", "topics": ["*"], "topic": None, "since": None}
    ),
    "copies_scan": given("copies_scan", MERGE),
    "erased_events": given("erased_events", {**MERGE, "after": 0}),
    "merge_history": given("merge_history", {"destination": "new", "source": "plain"}),
    # With the statistics of a nearly empty table, the statement reads 100 more pages, whatever the table's size.
    "merge_move": given("merge_move", {**MERGE, "before": 2**62}, extra=120),
    "merge_undo": given("merge_undo", MERGE),
    "incident_only_events": given(
        "incident_only_events",
        {"destinations": ["backoff", "plain"], "cap": 5, "late_s": 60.0, "running": True},
        extra=100,
    ),
    "capture_faulty_jobs": given("capture_faulty_jobs", {"destination": "plain", "cap": 64}),
    "sequences": given("sequences", {}),
    "show": Case("show", one_of_each),
    "body": Case("body", one_of_each),
    "attempts": Case("attempts", one_of_each),
    "store_responses": Case(
        "store_responses", lambda planner: {**one_of_each(planner), "claims": [], "delays_s": [], "bodies": []}
    ),
    "stored_responses": Case("stored_responses", one_of_each),
    "health_read": Case("health_read", one_of_each_failed),
    "job_results": Case("job_results", one_of_each),
    "payload_matches": Case(
        "payload_matches", lambda planner: {**one_of_each(planner), "path": "$.a == 1", "replace_escapes": True}
    ),
    "erase_attempts": Case("erase_attempts", one_of_each),
    "job_lane_status": Case("job_lane_status", one_blocked),
    "discard": Case("discard", discard_one),
    "operations": given("operations", {"destination": None, "job_id": None, "limit": 10, "max_id": 2**62}),
    "operations, of a job": given("operations", {"destination": None, "job_id": 7, "limit": 10, "max_id": 2**62}),
    "operations, of a destination": given(
        "operations", {"destination": "dead", "job_id": None, "limit": 10, "max_id": 2**62}
    ),
    "settle_discarded": Case("settle_discarded", lambda p: settle_discarded_parameters(superseded(p)), WRITES),
    "park": Case(
        "park",
        lambda p: {**settle_discarded_parameters(superseded(p)), "replica": "r", "detail": "", "blocks": []},
        WRITES,
    ),
    "membership_read": given("membership_read", {}),
    "move_retired_jobs": given(
        "move_retired_jobs", {"source": "lanes", "target": "old", "actor": "ada", "batch_size": 64}, extra=WRITES
    ),
    "removed_topic_jobs": Case("removed_topic_jobs", one_of_each),
    "unpark": given("unpark", UNLISTED),
    "unlisted_topics": given("unlisted_topics", {}),
    "discard_waiting": Case("discard_waiting", behind_superseded, WRITES),
    "look_ahead": Case("look_ahead", look_ahead),
    "scan_lanes": given(
        "scan_lanes",
        {**RULES, "destination": "lanes", "from_entity_key": "e19", "from_position": 0, "latest_only": ["t"]},
    ),
    "scan_unordered": given(
        "scan_unordered",
        {**RULES, "after_priority": 1, "after_retry": False, "after_run_at": "-infinity", "after_id": 0},
    ),
    "check_expiry": given("check_expiry", {"batch_size": 64}, extra=WRITES),
    "payloads": Case("payloads", lambda planner: {**one_of_each(planner), "max_bytes": 1 << 20}),
    "sample": given("sample", {}),
    "sampled lanes": given("lanes", {**LANES, "show": None, "cap": 2, "detailed": False}, extra=100),
    "watermark_epoch": given("watermark_epoch", {}),
    "first_pending": given("first_pending", {"served": list(DESTINATIONS), "since_s": 0.0, **EARLIER}, extra=120),
    "unfinished": Case(
        "unfinished", lambda planner: {**one_of_each(planner), "after": 2**40, "left_out": [], "limit": 64}
    ),
    "unfinished, new ones": given("unfinished", {"ids": [], "after": 0, "left_out": [], "limit": 10}),
    **{
        f"unfinished_ids, {part}": given("unfinished_ids", {"part": part, "first": "", "after": "", "limit": 10})
        for part in ("pending", "lanes")
    },
    "expired_ids": given("expired_ids", {"destinations": ["expired"], "limit": 10}),
    "backlog_count": given("backlog_count", COUNT_STEP, extra=100),
    "backlog_count, within a destination": given(
        "backlog_count", {**COUNT_STEP, "destination": "lanes", "until": "lanes"}, extra=100
    ),
    "still_expired": Case("still_expired", expired),
}
SEARCHES: dict[str, Parameters] = {
    "entity_lanes": {"entity_key": "e19", "after_destination": "", "cap": 10},
}
