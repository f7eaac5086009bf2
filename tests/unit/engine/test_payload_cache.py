"""The payload cache stays within its size, and evicts only payloads whose requests have stalled."""

import pytest

from relay.engine.payload_cache import SMALL_PAYLOAD_BYTES, PayloadCache
from relay.model.delivery import CachedPayload, Job

MIB = 1 << 20


@pytest.fixture
def now(monkeypatch):
    """A stopped monotonic clock, which the test sets through `now[0]`."""
    clock = [0.0]
    monkeypatch.setattr("relay.engine.payload_cache.time.monotonic", lambda: clock[0])
    return clock


def full_cache():
    """Returns a cache that has no room for another load, and its payloads, oldest first."""
    cache, payloads = PayloadCache(4 * MIB), [CachedPayload(MIB, is_deferred=True) for _ in range(3)]
    for payload in payloads:
        cache.add(payload, b"x" * MIB)
    return cache, payloads


def cached(payloads):
    return [payload.data is not None for payload in payloads]


def test_default_cache_lets_a_full_claim_return_jobs_of_64_kib():
    cache = PayloadCache(256 * MIB)
    cache.reserve_inline(64)  # a concurrent settle
    assert cache.reserve_inline(5 * 64) >= 64 << 10


def test_concurrent_statements_share_half_of_the_cache():
    cache = PayloadCache(256 * MIB)
    assert sum(64 * cache.reserve_inline(64) for _ in range(8)) <= 128 * MIB


def test_statement_returns_small_payloads_even_if_the_cache_is_full():
    assert full_cache()[0].reserve_inline(64) == SMALL_PAYLOAD_BYTES


def test_load_waits_while_all_requests_make_progress(now):
    cache, payloads = full_cache()
    now[0] = 60.0
    for payload in payloads:
        cache.touch(payload)
    assert not cache.try_reserve(MIB)
    assert cached(payloads) == [True, True, True]


def test_stalled_payload_is_evicted_to_make_room(now):
    cache, payloads = full_cache()
    now[0] = 0.11
    assert cache.try_reserve(MIB)
    assert cached(payloads) == [False, True, True]


def test_pinned_payload_is_not_evicted(now):
    cache, payloads = full_cache()
    cache.pin(payloads[0])
    now[0] = 60.0
    assert cache.try_reserve(MIB)
    assert cached(payloads) == [True, False, True]


def test_reloaded_payload_may_stall_for_longer(now):
    cache, payloads = full_cache()
    payloads[0].evictions = 1
    cache.touch(payloads[0])
    now[0] = 0.11
    assert cache.try_reserve(MIB)
    assert cached(payloads) == [True, False, True]


def test_empty_cache_admits_a_payload_of_its_own_size():
    assert PayloadCache(MIB).try_reserve(MIB)


def test_freeing_a_payload_twice_counts_once():
    cache, [payload, *_] = full_cache()
    cache.free(payload)
    cache.free(payload)
    assert cache.in_use == 2 * MIB


def test_only_large_payloads_move_into_the_cache():
    cache = PayloadCache(4 * MIB)
    small, large = (Job(1, "a", "t", None, "key", "text/plain", b"x" * size, {}, 1, 1) for size in (4_096, 4_097))
    cache.adopt([small, large])
    assert (len(small.body), small.payload) == (4_096, None)
    assert (large.body, len(large.payload.data), cache.in_use) == (b"", 4_097, 4_097)


def test_jobs_whose_large_payloads_cannot_be_compared_are_different_events():
    jobs = [Job(1, "a", "t", None, "key", "text/plain", byte * 5_000, {}, 1, 1) for byte in (b"x", b"y")]
    PayloadCache(4 * MIB).adopt(jobs)
    assert not jobs[0].is_same_event(jobs[1])


async def test_held_small_payloads_leave_room_for_another_destinations_large_one():
    cache = PayloadCache(16 * MIB)
    for name in "abcdef":
        assert await cache.begin_hold(name, CachedPayload(200_000, is_deferred=True))
    for name in "abcdef" * 20:
        await cache.begin_hold(name, CachedPayload(200_000, is_deferred=True))
    assert await cache.begin_hold("healthy", CachedPayload(MIB, is_deferred=True))


@pytest.mark.parametrize("body_bytes", [0, 10, 2 * MIB])
def test_body_is_counted_instead_of_its_payload(body_bytes):
    cache, [payload, *_] = full_cache()
    cache.add_body(payload, b"x" * body_bytes)
    assert cache.in_use == 2 * MIB + body_bytes
    cache.free(payload)
    assert cache.in_use == 2 * MIB


@pytest.mark.parametrize(("now_s", "expected"), [(0.0, [False, True, True]), (0.11, [True, False, True])])
def test_body_that_exceeds_the_cache_is_evicted_unless_another_has_stalled(now, now_s, expected):
    cache, payloads = full_cache()
    cache.pin(payloads[0])
    now[0] = now_s
    cache.add_body(payloads[0], b"x" * 3 * MIB)
    assert cached(payloads) == expected


def test_reloaded_payload_keeps_the_room_for_its_body():
    cache, payload = PayloadCache(4 * MIB), CachedPayload(MIB, is_deferred=True, body_size=3 * MIB)
    cache.add(payload, b"x" * MIB)
    assert not cache.try_reserve(MIB)


@pytest.mark.parametrize(("body_bytes", "expected"), [(10, 20), (MIB, 6), (2 * MIB, 3)])
async def test_httpx_destination_is_limited_by_the_size_of_its_bodies(body_bytes, expected):
    cache, held = PayloadCache(16 * MIB), 0
    for _ in range(20):
        if await cache.begin_hold("hung", payload := CachedPayload(MIB, is_deferred=True)):
            held += cache.hold_body("hung", payload, b"x" * body_bytes)
    assert (held, cache.in_use) == (expected, expected * body_bytes)
