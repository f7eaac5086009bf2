"""`make https` judges the median of its turns, and fails for each limit that is broken."""

import ssl
from dataclasses import replace

import pytest

from benchmarks.https.limits import faults
from benchmarks.https.storms import Weather, typical
from tests.support.tls import key_shares

FINE = Weather(50, 5, 300, 2.5, 40, oldest_beat_s=5, shortest_lease_s=45, memory_mib=90, lost=0, failed=0)


@pytest.mark.parametrize(
    "broken",
    [
        {"p99_ms": 200},
        {"slowest_health_check_ms": 1_100},
        {"oldest_beat_s": 11},
        {"shortest_lease_s": 20},
        {"lost": 1},
        {"failed": 1},
    ],
    ids=lambda broken: next(iter(broken)),
)
def test_a_broken_limit_is_a_fault(broken: dict[str, float]) -> None:
    assert (len(faults("x", FINE, 2.0)), len(faults("x", replace(FINE, **broken), 2.0))) == (0, 1)


def test_one_good_storm_does_not_hide_bad_ones_and_no_loss_is_outvoted() -> None:
    storm = typical([replace(FINE, lost=1), replace(FINE, p99_ms=900), replace(FINE, p99_ms=800)])
    assert (storm.p99_ms, storm.lost) == (800, 1)


def test_the_key_share_of_a_client_is_named() -> None:
    context, hello = ssl.create_default_context(), ssl.MemoryBIO()
    context.set_ecdh_curve("secp384r1")
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="example.test").do_handshake()
    assert key_shares(hello.read()) == ["P-384"]
