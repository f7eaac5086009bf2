"""Parameters for the query plan tests of the statements that a replica runs for endpoints."""

from relay.engine.claim.store import claim_parameters
from relay.model.claim import ClaimRange
from relay.operator.status.snapshot import status_parameters

BROKEN, HEALTHY = "ep.00000000000000000005", "ep.00000000000000000006"
KEYS = {"key_ids": ["key"]}
LEASE = {"locked_by": "first", "lease_s": 60.0, "inline_bytes": 1 << 20}
OUTCOME = {
    "names": [HEALTHY], "versions": [1], "delivered": [False], "responded": [False], "gone": [False], "failures": [1],
    "errors": ["500"], "waits_s": [None], "retries_s": [5.0], "failures_to_probe": 10, "probe_cap_s": 60.0,
    "failing_after_s": 60.0, "disable_after_s": 600.0, "actor": "test",
    "job_failed": [True], "at_once": [None], "per_s": [None], "other_success": [False],
}  # fmt: skip
CASES = {
    "endpoint_poll": {**KEYS, "lookback_s": 2.0, "limit": 100},
    "endpoint_scan": {"after": "ep", "limit": 10, "wanted": 10, "sifts": True},
    "endpoint_changed": {**KEYS, "limit": 10},
    "endpoint_load": {**KEYS, "names": [BROKEN, HEALTHY], "probes": 10, "lease_s": 60.0},
    "endpoint_outcomes": OUTCOME,
    "recheck": {"destinations": [HEALTHY, "plain"], "tenants": ["acme", None], "topics": ["order.paid", None]},
    "has_other_success": {"name": HEALTHY},
    "endpoint_chore_done": {"name": BROKEN, "added": []},
    "endpoint_waiting": {"name": BROKEN, "limit": 10},
    "endpoint_old_jobs": {"after": 0, "age_s": 60.0, "limit": 10},
    "endpoint_expire": {"disable_after_s": 600.0, "limit": 10, "actor": "test"},
    "first_due": {"known": []},
    "status": status_parameters(None, cap=100, running=True),
    "stranded": {"after_destination": "", "after_entity_key": "", "limit": 1_000, "endpoints": False},
    "claim": {**claim_parameters([ClaimRange(BROKEN, 1, 1, 1)], single_row=False), **LEASE},
}
