import math
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import replace
from typing import Any

import pytest

from relay.http import transport
from relay.http.sender import Sender
from relay.model.delivery import RequestResult
from relay.model.destination import Destination, HttpxAuth
from tests.support.clock import stopped_clock
from tests.unit.http.resolver import names  # noqa: F401 - a fixture


@pytest.fixture(autouse=True)
def _never_late(monkeypatch: pytest.MonkeyPatch) -> None:
    """Disables late handshake detection, which on a busy machine would turn receiver errors into `ShortageError`."""
    monkeypatch.setattr(transport, "LATE_HANDSHAKE_S", math.inf)


@pytest.fixture
def start_clock() -> Iterator[Callable[[], None]]:
    """Stops the clock, so that no timeout expires until the test calls the returned function."""
    with stopped_clock() as start:
        yield start


class ThroughHttpx(Sender):
    """A sender that uses httpx for every destination without `auth`, as if it were configured with `httpx: {}`."""

    async def send(self, destination: Destination, *arguments: Any, **keywords: Any) -> RequestResult:
        return await super().send(replace(destination, auth=destination.auth or HttpxAuth()), *arguments, **keywords)


@pytest.fixture(params=[pytest.param(Sender, id="own"), pytest.param(ThroughHttpx, id="httpx", marks=pytest.mark.slow)])
async def sender(request: pytest.FixtureRequest) -> AsyncIterator[Sender]:
    """Runs each test twice: with the built-in HTTP client and with httpx."""
    async with request.param() as sender:
        yield sender
