"""`make tenants` fails for a request that goes astray, and for a figure beyond its must."""

import datetime as dt
import json

import pytest
from standardwebhooks import Webhook

from benchmarks.tenants.figures import Figure, of_turns
from benchmarks.tenants.ledger import Ledger, secret_of


def send(ledger: Ledger, path: str, owner: str, n: int, signer: str | None = None) -> tuple[int, int, int]:
    body = json.dumps({"owner": owner, "entity": "order", "n": n})
    signature = Webhook(secret_of(signer or path)).sign("id", dt.datetime.fromtimestamp(7, dt.UTC), body)
    headers = {b"webhook-id": b"id", b"webhook-timestamp": b"7", b"webhook-signature": signature.encode()}
    ledger.record(path, headers, body.encode(), 0.0)
    return ledger.arrived, ledger.leaked, ledger.inversions


def test_a_job_that_arrives_twice_counts_once() -> None:
    ledger = Ledger()
    send(ledger, "/t-1/1", "t-1", 0)
    assert send(ledger, "/t-1/1", "t-1", 0) == (1, 0, 0)


def test_another_tenants_payload_has_leaked() -> None:
    assert send(Ledger(), "/t-1/1", "t-2", 0) == (0, 1, 0)


def test_another_endpoints_signature_has_leaked() -> None:
    assert send(Ledger(), "/t-1/1", "t-1", 0, signer="/t-1/2") == (0, 1, 0)


def test_order_is_judged_for_each_endpoint() -> None:
    ledger = Ledger()
    send(ledger, "/t-1/1", "t-1", 1)
    assert send(ledger, "/t-1/2", "t-1", 0) == (2, 0, 0)
    assert send(ledger, "/t-1/1", "t-1", 0) == (3, 0, 1)


@pytest.mark.parametrize(
    ("name", "case", "baseline", "quiet", "noisy"),
    [
        ("insert", 150, 100, True, True),
        ("insert", 160, 100, False, False),
        ("deliveries", 250, 1000, True, True),
        ("deliveries", 240, 1000, False, False),
        ("quiet_tenant_p99", 55, 10, False, True),
        ("quiet_tenant_p99", 65, 10, False, False),
    ],
)
def test_a_figure_beyond_its_must_fails(name: str, case: float, baseline: float, *, quiet: bool, noisy: bool) -> None:
    figure = Figure(name, case, baseline, case / baseline)
    assert (figure.holds(noisy=False), figure.holds(noisy=True)) == (quiet, noisy)


def test_one_spoilt_turn_does_not_change_a_ratio() -> None:
    assert of_turns("start", [(2, 1), (40, 1), (6, 3)]).ratio == 2
