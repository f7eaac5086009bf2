"""The counters of `relay demo --tenants` detect violated guarantees."""

import pytest

from relay.demo.endpoints.report import OUTAGE_CUSTOMER, Counters, Event

FIRST, SECOND = {"idempotency-key": "first"}, {"idempotency-key": "second"}


@pytest.mark.parametrize(
    ("requests", "broken"),
    [
        ([("acme", FIRST), ("acme", SECOND), ("acme", SECOND)], None),
        ([("acme", FIRST), ("acme", SECOND), ("globex", FIRST)], "leaked"),
        ([("acme", FIRST), ("acme", SECOND), ("acme", {"idempotency-key": "internal"})], "leaked"),
        ([("acme", FIRST), ("acme", SECOND), ("acme", SECOND | {"relay-sequence": "7"})], "leaked"),
        ([("acme", SECOND), ("acme", FIRST)], "inversions"),
        ([("acme", FIRST)], "held_up"),
    ],
)
def test_summary_detects_leaked_reordered_and_delayed_events_during_the_outage(
    requests: list[tuple[str, dict[str, str]]], broken: str | None
) -> None:
    tally = Counters(outage=True)
    for key, tenant, version in (("first", "acme", 1), ("second", "acme", 2), ("late", OUTAGE_CUSTOMER, 1)):
        tally.record_commit(key, Event(tenant, 7, version, 0))
    for customer, headers in (*requests, (OUTAGE_CUSTOMER, {"idempotency-key": "late"})):
        assert tally.record_request(customer, headers, verified=True, now_s=1) == (customer != OUTAGE_CUSTOMER)
    tally.end_outage()
    assert tally.summary().lost > 0
    tally.record_request(OUTAGE_CUSTOMER, {"idempotency-key": "late"}, verified=True, now_s=2)
    summary = tally.summary()
    assert summary.passed == (broken is None)
    assert broken is None or getattr(summary, broken) > 0


@pytest.mark.parametrize(
    ("resent", "inversions", "not_resent"), [((FIRST, SECOND), 0, 0), ((SECOND, FIRST), 2, 0), ((FIRST,), 0, 1)]
)
def test_summary_detects_reordered_and_missing_events_in_a_resend(
    resent: tuple[dict[str, str], ...], inversions: int, not_resent: int
) -> None:
    tally = Counters()
    for version, headers in enumerate((FIRST, SECOND), 1):
        tally.record_commit(headers["idempotency-key"], Event("acme", 7, version, 0))
        tally.record_request("acme", headers, verified=True, now_s=1)
    tally.lose_data("acme")
    for headers in resent:
        tally.record_request("acme", headers | {"relay-redrive": "true"}, verified=True, now_s=2)
    assert (tally.summary().inversions, tally.summary().not_resent) == (inversions, not_resent)
