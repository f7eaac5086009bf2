"""The HTTPS benchmark reports the median of its handshake storms, and the TLS key shares that a client offers."""

import ssl
from dataclasses import replace

import pytest

from benchmarks.https.storms import StormResult, summarize
from tests.support.tls import key_shares

FINE = StormResult(50, 5, 300, 2.5, 40, oldest_beat_s=5, shortest_lease_s=45, memory_mib=90, lost=0, failed=0)


def test_handshake_storm_summary_uses_the_median_latency_but_reports_any_lost_job() -> None:
    storm = summarize([replace(FINE, lost=1), replace(FINE, p99_ms=900), replace(FINE, p99_ms=800)])
    assert (storm.p99_ms, storm.lost) == (800, 1)


def test_key_shares_are_parsed_from_the_client_hello() -> None:
    context, hello = ssl.create_default_context(), ssl.MemoryBIO()
    context.set_ecdh_curve("secp384r1")
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="example.test").do_handshake()
    assert key_shares(hello.read()) == ["P-384"]
