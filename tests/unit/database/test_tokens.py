"""The tokens of one identity, from a function that the test controls."""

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
    """Each call waits for the next of `answers`."""

    def __init__(self, *answers, **options):
        self.calls, self.faults, self.answers = queue.Queue(), queue.Queue(), queue.Queue()
        for each in answers:
            self.answers.put(each)
        self.tokens = TokenCache("Cloud", lambda: self._fetch, self.faults.put, **options)

    def _fetch(self, key):
        self.calls.put((key, threading.current_thread()))
        if isinstance(answer := self.answers.get(), Exception):
            raise answer
        return answer

    async def called(self):
        return await asyncio.to_thread(self.calls.get, timeout=PATIENCE_S)

    def get(self, key="a", wait_s=PATIENCE_S):
        return self.tokens.get(key, wait_s)


async def test_all_connections_of_all_threads_share_one_call():
    provider = Provider()
    here = asyncio.gather(*(provider.get() for _ in range(1_000)))
    there = asyncio.create_task(asyncio.to_thread(asyncio.run, provider.get()))
    _, thread = await provider.called()
    provider.answers.put(Token("one", HOUR_S))
    assert {*await here, await there} == {"one"}
    assert provider.calls.empty()
    assert thread.daemon


async def test_a_token_is_renewed_unasked():
    provider = Provider(Token("one", 2))
    assert await provider.get() == "one"
    assert [(await provider.called())[0] for _ in range(2)] == ["a", "a"]


async def test_a_token_stays_in_use_while_its_renewal_hangs_or_fails():
    provider = Provider(Token("one", HOUR_S), recheck_after_s=0)
    await provider.get()
    provider.tokens.renew_rejected("a")
    await provider.called(), await provider.called()
    assert await provider.get(wait_s=0) == "one"
    provider.answers.put(IdentityError("down"))
    assert await asyncio.to_thread(provider.faults.get, timeout=PATIENCE_S) == "down"
    assert await provider.get(wait_s=0) == "one"


async def test_a_failure_is_the_answer_for_all_keys_until_the_provider_is_asked_again():
    provider = Provider(IdentityError("no credentials"))
    found = await asyncio.gather(*(provider.get(key) for key in range(1_000)), return_exceptions=True)
    assert {str(each) for each in found} == {"no credentials"}
    assert provider.calls.qsize() == 1


async def test_a_provider_that_hangs_is_named_and_its_late_token_is_used():
    provider = Provider()
    with pytest.raises(IdentityError, match=r"^Cloud has not responded within 0\.01 s; check that this process can"):
        await provider.get(wait_s=0.01)
    provider.answers.put(Token("late", HOUR_S))
    assert await provider.get() == "late"
    assert provider.calls.qsize() == 1


async def test_the_text_of_an_unexpected_error_is_withheld():
    with pytest.raises(IdentityError, match=r"^the Cloud client library failed with KeyError; upgrade it$"):
        await Provider(KeyError("a secret")).get()


async def test_a_token_that_nobody_asks_for_is_dropped_with_its_thread():
    provider = Provider(unused_s=0.5)
    before = set(threading.enumerate())
    getting = asyncio.create_task(provider.get())
    await provider.called()
    [thread] = [each for each in set(threading.enumerate()) - before if each.name == "database tokens"]
    provider.answers.put(Token("one", 2))
    provider.answers.put(Token("two", HOUR_S))
    await getting
    await asyncio.to_thread(thread.join, PATIENCE_S)
    assert (thread.is_alive(), provider.calls.empty()) == (False, True)
    assert await provider.get() == "two"


async def test_a_call_that_hangs_is_left_behind_for_a_new_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(token_renewal, "ABANDON_AFTER_S", 0.01)
    provider = Provider()
    assert not provider.tokens.has("a")
    (_, first), (_, second) = await provider.called(), await provider.called()
    assert first is not second
    assert provider.faults.get_nowait().startswith("Cloud has not responded within 0.01 s;")


async def test_only_a_few_calls_hang_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(token_renewal, "ABANDON_AFTER_S", 0.01)
    monkeypatch.setattr(token_renewal, "MIN_BACKOFF_S", 0.01)
    provider, fault = Provider(), ""
    async with asyncio.timeout(PATIENCE_S):
        while "are hanging" not in fault:
            with pytest.raises(IdentityError) as raised:
                await provider.get()
            fault = str(raised.value)
            await asyncio.sleep(0)  # a failure during the pause is raised without a wait
    assert provider.calls.qsize() == token_renewal.MAX_ABANDONED
