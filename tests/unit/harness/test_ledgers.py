"""Benchmark ledgers, which compare committed and received jobs, detect lost, misrouted and reordered jobs."""

import datetime as dt
import json
from collections import Counter

from standardwebhooks import Webhook

from benchmarks.kit.comparison import compare_pairs
from benchmarks.kit.ledger import Ledger, report_totals
from benchmarks.tenants.ledger import TenantLedger, webhook_secret


def faults(ledger: Ledger) -> list[str]:
    return report_totals(Counter(ledger.counts()))["faults"]


def send(ledger: TenantLedger, path: str, owner: str, n: int, signer: str | None = None) -> tuple[int, int, int]:
    body = json.dumps({"owner": owner, "entity": "order", "n": n})
    signature = Webhook(webhook_secret(signer or path)).sign("id", dt.datetime.fromtimestamp(7, dt.UTC), body)
    headers = {b"webhook-id": b"id", b"webhook-timestamp": b"7", b"webhook-signature": signature.encode()}
    ledger.take(path, headers, body.encode(), 0.0)
    counts = ledger.counts()
    return counts["delivered"], counts["leaked"], counts["inversions"]


def test_same_job_id_from_another_database_does_not_hide_a_lost_job() -> None:
    ledger = Ledger()
    ledger.expect([("db0", 1)])
    ledger.record(("db1", 1), None, 0.0)
    assert faults(ledger) == ["lost: 1", "uncommitted: 1"]


def test_excused_job_is_not_an_error_whether_or_not_it_arrives() -> None:
    ledger, jobs = Ledger(), [("db0", 1), ("db0", 2)]
    ledger.expect(jobs)
    ledger.excuse(jobs)
    ledger.record(jobs[0], None, 0.0)
    assert faults(ledger) == []


def test_a_job_that_arrives_twice_counts_once() -> None:
    ledger = TenantLedger()
    send(ledger, "/t-1/1", "t-1", 0)
    assert send(ledger, "/t-1/1", "t-1", 0) == (1, 0, 0)


def test_another_tenants_payload_counts_as_a_leak() -> None:
    assert send(TenantLedger(), "/t-1/1", "t-2", 0) == (0, 1, 0)


def test_another_endpoints_signature_counts_as_a_leak() -> None:
    assert send(TenantLedger(), "/t-1/1", "t-1", 0, signer="/t-1/2") == (0, 1, 0)


def test_ordering_is_checked_per_endpoint() -> None:
    ledger = TenantLedger()
    send(ledger, "/t-1/1", "t-1", 1)
    assert send(ledger, "/t-1/2", "t-1", 0) == (2, 0, 0)
    assert send(ledger, "/t-1/1", "t-1", 0) == (3, 0, 1)


def test_single_outlier_round_does_not_change_the_ratio() -> None:
    assert compare_pairs("start", "s", [(2, 1), (40, 1), (6, 3)]).ratio == 2
