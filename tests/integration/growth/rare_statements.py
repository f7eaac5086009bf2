"""Growth test cases for statements that run only after a race or in a rare state, and so are executed directly."""

from relay.operator.findings.diagnosis import precheck_statement
from relay.operator.findings.facts import ExpectedConfig
from relay.operator.jobs.search.query import JobQuery
from tests.integration.growth.cases import Case

_LEASE = {"ids": ["{due}"], "claims": [1], "locked_by": ["gone"]}
_LATE = {"name": "{down}", "since": "2020-01-01Z", "after": 2**62, "cap": 100, "limit": 100}
_BOTH = ["billing", "search"]
_UNLISTED = {"destination": "billing", "topic": "order.paid", "is_sender": True}
_ARRIVAL = {"destinations": ["billing"], "entity_keys": ["one"], "ids": ["{due}"], "after_positions": ["{due}"]}

_PARAMETERS = {
    "hold_arrivals": {**_ARRIVAL, "hold_s": 30.0},
    "lane_writers": {},
    "check_arrivals": {**_ARRIVAL, "positions": ["{due}"], "job_counts": [1], "run_ats": ["2020-01-01Z"]},
    "copies_scan": {"destination": "billing", "after": 0, "batch_size": 100},
    "endpoint_chore_done": {"name": "{down}", "added": []},
    "endpoint_delivered_late": {**_LATE, "finished_from": "2020-01-01Z"},
    "endpoint_delivered_older": {**_LATE, "tenant": "acme", "searched": 0},
    "expired_ids": {"destinations": _BOTH, "limit": 100},
    "first_pending": {
        "served": _BOTH,
        "since_s": None,
        **{name: [] for name in ("destinations", "priorities", "retries", "after_run_at", "after_id")},
    },
    "incident_only_events": {"destinations": _BOTH, "cap": 5, "late_s": 60.0, "running": True},
    "incident_write": {
        "previous": None,
        "checked_at": "2026-01-01Z",
        "next_check_s": None,
        "incidents": "null",
        "events": "[]",
    },
    "job_positions": {**JobQuery().parameters, "ids": ["{due}"], "selection": None},
    "membership_read": {},
    "move_retired_jobs": {"source": "billing", "target": "old", "actor": "test", "batch_size": 100},
    "newest_due_jobs": {"destinations": _BOTH, "retries": [True, True], "within_s": [86_400.0, 86_400.0]},
    "lost_leases": _LEASE,
    "may_have_findings": precheck_statement(ExpectedConfig({}, 0))[1],
    "poll_recent": {"limit": 100},
    "newest_keys": {"destinations": _BOTH, "limit": 100},
    "payloads": {"ids": ["{due}"], "max_bytes": 1_000},
    "producer_activity": {"after_id": None},
    "record_earlier_pruning": {"age_s": 3_600.0},
    "refuse_resends": {
        "ids": ["{due}"],
        "actor": "test",
        **dict.fromkeys(("wait_s", "unanswered_wait_s"), 90.0),
        **{name: [] for name in ("unanswered_classes", "unanswered_statuses")},
    },
    "resend_follow": {"ids": ["{due}"], "arrived": [True], "cap": 100, "actor": "test", "why": None},
    "load_payloads": _LEASE,
    "renew": {**_LEASE, "lease_s": 90.0},
    "removed_topic_jobs": {"ids": ["{due}"]},
    "sampled_jobs": {},
    "still_expired": {"ids": ["{due}"]},
    "store_responses": {"ids": ["{due}"], "claims": [1], "delays_s": [0.0], "bodies": [None]},
    "stranded": {"after_destination": "", "after_entity_key": "", "endpoints": False, "limit": 100},
    "table_activity": {"vacuumed_at": None},
    "unacked_jobs": {"locked_by": ["gone"]},
    "claim_fast": {
        "destinations": ["billing"],
        "batch_size": 1,
        "locked_by": "gone",
        "lease_s": 90.0,
        "inline_bytes": 1 << 20,
    },
    "park": {**_LEASE, "lock_timeout": "1s", "replica": "gone", "detail": "", "blocks": [True]},
    "unpark": {**_UNLISTED, "batch_size": 100},
    "unlisted_topics": {},
    "unlisted_topic_lock": _UNLISTED,
    "unlisted_topic_delete": _UNLISTED,
    "route_later": {"after": 0, "batch_size": 100},
}
CASES = [Case("statement", name, story="rare", fields=fields) for name, fields in _PARAMETERS.items()]
