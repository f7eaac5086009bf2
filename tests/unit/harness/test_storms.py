"""The HTTPS benchmark reports the median of its handshake storms, and the key exchange that was negotiated."""

import ssl
from dataclasses import replace
from pathlib import Path

import pytest

from benchmarks.https.storms import StormResult, summarize
from benchmarks.kit.tls import CertChain
from tests.support.tls import key_exchange

FINE = StormResult(50, 5, 300, 2.5, 40, oldest_beat_s=5, shortest_lease_s=45, memory_mib=90, lost=0, failed=0)


def test_handshake_storm_summary_uses_the_median_latency_but_reports_any_lost_job() -> None:
    storm = summarize([replace(FINE, lost=1), replace(FINE, p99_ms=900), replace(FINE, p99_ms=800)])
    assert (storm.p99_ms, storm.lost) == (800, 1)


@pytest.mark.parametrize(("curve", "name"), [("prime256v1", "P-256"), ("secp384r1", "P-384")])
def test_key_exchange_is_parsed_from_the_server_hello(tmp_path: Path, curve: str, name: str) -> None:
    client, server = ssl.create_default_context(), CertChain.issue(tmp_path).server()
    client.set_ecdh_curve(curve)
    server.set_ecdh_curve(curve)
    assert key_exchange(server_hello(client, server)) == name


def test_key_exchange_reports_a_client_that_first_offered_another_group(tmp_path: Path) -> None:
    server = CertChain.issue(tmp_path).server()
    server.set_ecdh_curve("secp521r1")  # clients support this group, but do not send a key for it unless asked
    assert key_exchange(server_hello(ssl.create_default_context(), server)) == "P-521 after a HelloRetryRequest"


def server_hello(client: ssl.SSLContext, server: ssl.SSLContext) -> bytes:
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        client.wrap_bio(ssl.MemoryBIO(), to_server, server_hostname="example.test").do_handshake()
    with pytest.raises(ssl.SSLWantReadError):
        server.wrap_bio(to_server, to_client, server_side=True).do_handshake()
    return to_client.read()
