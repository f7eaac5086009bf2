"""`TokenCache`, which fetches and renews cloud database tokens, tested with a fake identity provider."""

import asyncio
import queue
import threading

import pytest

from relay.database.connection.tokens import TokenCache
from relay.identity.errors import IdentityError
from relay.identity.token import Token
from relay.rules.access import token_renewal

HOUR_S, PATIENCE_S = 3_600, 30


class Provider:
    """A fake identity provider. Each fetch blocks until it can take a token or an exception from `results`."""

    def __init__(self, *results, **options):
        self.calls, self.faults, self.results = queue.Queue(), queue.Queue(), queue.Queue()
        for each in results:
            self.results.put(each)
        self.tokens = TokenCache("Cloud", lambda: self._fetch, self.faults.put, **options)

    def _fetch(self, key):
        self.calls.put((key, threading.current_thread()))
        if isinstance(result := self.results.get(), Exception):
            raise result
        return result

    async def called(self):
        return await asyncio.to_thread(self.calls.get, timeout=PATIENCE_S)

    def get(self, key="a", wait_s=PATIENCE_S):
        return self.tokens.get(key, wait_s)


async def test_concurrent_requests_from_all_threads_share_one_token_fetch():
    provider = Provider()
    here = asyncio.gather(*(provider.get() for _ in range(1_000)))
    there = asyncio.create_task(asyncio.to_thread(asyncio.run, provider.get()))
    _, thread = await provider.called()
    provider.results.put(Token("one", HOUR_S))
    assert {*await here, await there} == {"one"}
    assert provider.calls.empty()
    assert thread.daemon


async def test_token_is_renewed_in_the_background():
    provider = Provider(Token("one", 2))
    assert await provider.get() == "one"
    assert [(await provider.called())[0] for _ in range(2)] == ["a", "a"]


async def test_cached_token_stays_in_use_while_its_renewal_hangs_or_fails():
    provider = Provider(Token("one", HOUR_S), recheck_after_s=0)
    await provider.get()
    provider.tokens.renew_rejected("a")
    await provider.called(), await provider.called()
    assert await provider.get(wait_s=0) == "one"
    provider.results.put(IdentityError("down"))
    assert await asyncio.to_thread(provider.faults.get, timeout=PATIENCE_S) == "down"
    assert await provider.get(wait_s=0) == "one"


async def test_one_failed_fetch_fails_the_concurrent_requests_for_all_keys():
    provider = Provider(IdentityError("no credentials"))
    found = await asyncio.gather(*(provider.get(key) for key in range(1_000)), return_exceptions=True)
    assert {str(each) for each in found} == {"no credentials"}
    assert provider.calls.qsize() == 1


async def test_slow_provider_causes_a_timeout_error_and_its_late_token_is_still_used():
    provider = Provider()
    with pytest.raises(IdentityError, match=r"^Cloud has not responded within 0\.01 s; check that this process can"):
        await provider.get(wait_s=0.01)
    provider.results.put(Token("late", HOUR_S))
    assert await provider.get() == "late"
    assert provider.calls.qsize() == 1


async def test_message_of_an_unexpected_provider_error_is_not_exposed():
    with pytest.raises(IdentityError, match=r"^the Cloud client library failed with KeyError; upgrade it$"):
        await Provider(KeyError("a secret")).get()


async def test_unused_token_is_dropped_and_its_renewal_thread_exits():
    provider = Provider(unused_s=0.5)
    before = set(threading.enumerate())
    getting = asyncio.create_task(provider.get())
    await provider.called()
    [thread] = [each for each in set(threading.enumerate()) - before if each.name == "database tokens"]
    provider.results.put(Token("one", 2))
    provider.results.put(Token("two", HOUR_S))
    await getting
    await asyncio.to_thread(thread.join, PATIENCE_S)
    assert (thread.is_alive(), provider.calls.empty()) == (False, True)
    assert await provider.get() == "two"


async def test_hung_token_fetch_is_abandoned_and_retried_in_a_new_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(token_renewal, "ABANDON_AFTER_S", 0.01)
    provider = Provider()
    assert not provider.tokens.has("a")
    (_, first), (_, second) = await provider.called(), await provider.called()
    assert first is not second
    assert provider.faults.get_nowait().startswith("Cloud has not responded within 0.01 s;")


async def test_number_of_hung_token_fetches_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(token_renewal, "ABANDON_AFTER_S", 0.01)
    monkeypatch.setattr(token_renewal, "MIN_BACKOFF_S", 0.01)
    provider, fault = Provider(), ""
    async with asyncio.timeout(PATIENCE_S):
        while "are hanging" not in fault:
            with pytest.raises(IdentityError) as raised:
                await provider.get()
            fault = str(raised.value)
            await asyncio.sleep(0)  # during the backoff, `get` raises without yielding to the event loop
    assert provider.calls.qsize() == token_renewal.MAX_ABANDONED
