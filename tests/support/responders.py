"""Responders for `Receiver` that keep requests open."""

import asyncio
from collections.abc import Callable

from aiohttp import web

from tests.support.receiver import Arrival, accept


async def never_respond(_arrival: Arrival) -> web.StreamResponse:
    """Keeps every request open."""
    await asyncio.Event().wait()
    raise AssertionError("the event is never set")


class ResponseBarrier:
    """A responder that keeps requests matching `is_held` open until `release`, and accepts all others immediately."""

    def __init__(self, is_held: Callable[[Arrival], object] = lambda _arrival: True) -> None:
        self._is_held = is_held
        self._released = asyncio.Event()

    def release(self) -> None:
        """Accepts the open requests, and all later ones."""
        self._released.set()

    async def __call__(self, arrival: Arrival) -> web.StreamResponse:
        if self._is_held(arrival):
            await self._released.wait()
        return await accept(arrival)


def first_attempt_of(*jobs: int) -> Callable[[Arrival], bool]:
    """Returns a `ResponseBarrier` predicate that matches the first attempts of these jobs."""
    return lambda arrival: arrival.sequence in jobs and arrival.headers["Relay-Attempt"] == "1"
