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
    """On a busy machine any handshake may be late, which would turn the receiver's fault into a ShortageError."""
    monkeypatch.setattr(transport, "LATE_HANDSHAKE_S", math.inf)


@pytest.fixture
def start_clock() -> Iterator[Callable[[], None]]:
    """No time limit expires until the test calls this."""
    with stopped_clock() as start:
        yield start


class ThroughHttpx(Sender):
    """Sends as if each destination without `auth` had `httpx: {}`."""

    async def send(self, destination: Destination, *arguments: Any, **keywords: Any) -> RequestResult:
        return await super().send(replace(destination, auth=destination.auth or HttpxAuth()), *arguments, **keywords)


@pytest.fixture(params=[pytest.param(Sender, id="own"), pytest.param(ThroughHttpx, id="httpx", marks=pytest.mark.slow)])
async def sender(request: pytest.FixtureRequest) -> AsyncIterator[Sender]:
    """Each test of the sender runs over both ways of sending."""
    async with request.param() as sender:
        yield sender
