"""`EndpointCache`: which endpoints it loads and evicts, and which claimed jobs it allows to be sent."""

from dataclasses import replace

import pytest

from relay.config import load
from relay.endpoints.cache import EndpointCache
from relay.model.endpoints import FORBIDDEN_VERSION
from relay.model.served import ServedDestinations
from tests.support.configuration import write
from tests.support.doc_examples.wire import JOB
from tests.support.endpoints.installation import KEY
from tests.unit.endpoints.stored import KEYRING, stored_endpoint

OWN_JOB = replace(JOB, destination="ep.1", tenant="acme", endpoint_version=1)


@pytest.fixture
def cache(tmp_path) -> EndpointCache:
    """A cache in which only `ep.0` has work, and `ep.new` is loaded but has not had its first claim."""
    file = tmp_path / "relay.yaml"
    write(file, {"database": {"dsn": "dbname=unused"}, "endpoints": {"keys": [{"env": "KEY"}], "topics": {"a": {}}}})
    policy = load(environ={"RELAY_CONFIG": str(file), "KEY": KEY}).resolved_endpoints()
    return EndpointCache(
        ServedDestinations(),
        policy,
        KEYRING,
        is_busy=lambda name: name == "ep.0",
        is_new=lambda name: name == "ep.new",
        has_served_all_ranges=lambda _name: False,
        max_busy=10,
        epoch_s=lambda: 0.0,
    )


def test_plain_http_endpoint_is_not_loaded_if_the_policy_forbids_http(cache: EndpointCache) -> None:
    assert cache.add([stored_endpoint(url="http://acme.invalid/"), stored_endpoint("ep.2")]) == ["ep.2"]
    assert "plain http is no longer allowed" in cache.unusable_reason


@pytest.mark.parametrize("changes", [{"tenant": "other"}, {"endpoint_version": FORBIDDEN_VERSION}])
def test_job_of_another_tenant_or_marked_as_forbidden_is_discarded(
    cache: EndpointCache, changes: dict[str, object]
) -> None:
    cache.add([stored_endpoint()])
    jobs, [refused] = cache.screen([replace(OWN_JOB, **changes), OWN_JOB])
    assert (jobs, refused.status, refused.discard.reason) == ([OWN_JOB], "discarded", "forbidden")


def test_job_for_a_newer_endpoint_version_is_released_and_evicts_the_stale_entry(cache: EndpointCache) -> None:
    cache.add([stored_endpoint()])
    jobs, [refused] = cache.screen([replace(OWN_JOB, endpoint_version=2)])
    assert (jobs, refused.status, refused.counts_as_attempt, "ep.1" in cache) == ([], "pending", False, False)


def test_full_cache_evicts_the_oldest_idle_endpoints(cache: EndpointCache) -> None:
    names = cache.add([stored_endpoint(f"ep.{number}") for number in range(2_050)])
    cache.trim()
    assert [name for name in names if name not in cache] == ["ep.1", "ep.2"]


def test_overfull_cache_evicts_busy_endpoints_but_keeps_newly_loaded_endpoints(cache: EndpointCache) -> None:
    cache.add([stored_endpoint(f"ep.{each}") for each in ("new", *range(2_060))])
    cache.trim()
    assert ("ep.new" in cache, "ep.0" in cache) == (True, False)


def test_overfull_cache_keeps_a_pinned_endpoint_only_if_it_has_work(cache: EndpointCache) -> None:
    cache.add([stored_endpoint(f"ep.{each}") for each in range(2_062)])
    cache.pins.on_scanned(["ep.0", "ep.1"])
    cache.pins.on_new_scan()
    cache.trim()
    assert ("ep.0" in cache, "ep.1" in cache) == (True, False)
