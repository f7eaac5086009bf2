"""The chaos oracle detects leaked, lost and misrouted tenant events."""

import datetime as dt
from dataclasses import replace

import pytest
from standardwebhooks import Webhook

from tests.stress.chaos import oracle
from tests.stress.chaos.responder import ReceivedRequest
from tests.stress.chaos.tenant_oracle import Endpoint, EndpointJob, EndpointSnapshot, Event, Record, check
from tests.stress.chaos.tenants import endpoint_secret

OURS, THEIRS = (
    Endpoint("ep.1", "endpoint-1", "acme", deleted=False),
    Endpoint("ep.2", "endpoint-2", "Acme", deleted=False),
)
SEEN = EndpointSnapshot("ep.1", "active", ["order.*"], revision=1)
EVENT = Event("acme", "order.paid", [SEEN])
RECORD = Record([OURS, THEIRS], {"a": EVENT}, [EndpointJob("a", "ep.1")], changes=2)


def arrival(
    path: str = OURS.path, *, signer: str | None = None, sequence: int = 1, at_s: float = 0.0
) -> ReceivedRequest:
    signature = Webhook(endpoint_secret(signer or path)).sign("a", dt.datetime.fromtimestamp(7, dt.UTC), "{}")
    headers = {"webhook-timestamp": "7", "webhook-signature": signature}
    times = {"began_s": at_s, "ended_s": at_s, "closed_s": at_s}
    request = {"replica": "r", "redrive": False, "attempt": 1, "status": 204, "revision": 1, "headers": headers}
    return ReceivedRequest(path, sequence, "order-0", "a", b"{}", **times, **request)


def found(record: Record, *arrivals: ReceivedRequest) -> dict[str, int]:
    result = oracle.RunResult(0)
    check(record, arrivals or [arrival()], result)
    figures = {name: number for name in ("leaked", "lost", "stale") if (number := getattr(result, name))}
    assert len(result.faults) == sum(figures.values())
    return figures


def test_event_delivered_to_its_own_tenant_is_not_a_violation() -> None:
    assert found(RECORD) == {}


def test_event_delivered_to_another_tenant_counts_as_leaked() -> None:
    assert found(RECORD, arrival(), arrival(THEIRS.path)) == {"leaked": 1}


def test_request_with_another_endpoints_signature_counts_as_leaked() -> None:
    assert found(RECORD, arrival(signer=THEIRS.path)) == {"leaked": 1}


def test_signature_of_a_same_named_endpoint_in_another_database_counts_as_leaked() -> None:
    assert found(RECORD, replace(arrival(), database="db1")) == {"leaked": 1}


@pytest.mark.parametrize(
    "event",
    [
        EVENT._replace(topic="invoice.sent"),
        EVENT._replace(topic="order.internal"),
        EVENT._replace(endpoints=[SEEN._replace(state="disabled")]),
        EVENT._replace(endpoints=[]),
    ],
    ids=["another topic", "outside the catalogue", "disabled", "added later"],
)
def test_job_and_request_for_an_unsubscribed_endpoint_count_as_leaked(event: Event) -> None:
    assert found(replace(RECORD, events={"a": event})) == {"leaked": 2}


def test_request_to_a_replaced_url_is_reported_as_stale() -> None:
    assert found(RECORD, replace(arrival(), revision=0)) == {"stale": 1}


@pytest.mark.parametrize("state", ["active", "paused"])
def test_an_event_without_a_job_for_a_subscriber_is_lost(state: str) -> None:
    events = {"a": EVENT, "b": EVENT._replace(endpoints=[SEEN._replace(state=state)])}
    copies = [*RECORD.copies, EndpointJob("b", None, "no subscriber")]
    assert found(replace(RECORD, events=events, copies=copies)) == {"lost": 1}


@pytest.mark.parametrize(
    ("reason", "deleted", "lost"),
    [("endpoint deleted", True, 0), ("endpoint deleted", False, 1), ("forbidden", True, 1)],
)
def test_only_a_deleted_endpoint_may_lose_its_jobs(reason: str, lost: int, *, deleted: bool) -> None:
    record = replace(RECORD, endpoints=[OURS._replace(deleted=deleted)], copies=[EndpointJob("a", "ep.1", reason)])
    assert found(record).get("lost", 0) == lost


def test_chaos_run_without_a_delivery_to_an_endpoint_is_reported_as_not_testing_tenants() -> None:
    result = oracle.RunResult(0)
    check(RECORD, [], result)
    assert "no endpoint got a job: the run does not test tenants" in result.untested(["endpoints"])


def test_ordering_is_checked_across_an_endpoint_url_change() -> None:
    result = oracle.RunResult(0)
    overtaken = [arrival(sequence=2), replace(arrival(sequence=1, at_s=1.0), revision=2)]
    oracle._check_order(overtaken, result, freezes=[])
    assert result.inversions == 1
