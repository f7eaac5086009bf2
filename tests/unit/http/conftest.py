import math
from collections.abc import AsyncIterator, Callable, Iterator

import pytest

from relay.http import transport
from relay.http.sender import Sender
from tests.support.clock import stopped_clock

#: How long a test waits for a connection to close. After IDLE_S, it would be closed for being idle.
CLOSE_S = transport.IDLE_S - 5


@pytest.fixture(autouse=True)
def _never_late(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine any handshake may be late, which would turn the receiver's fault into a ShortageError."""
    monkeypatch.setattr(transport, "LATE_S", math.inf)


@pytest.fixture
def start_clock() -> Iterator[Callable[[], None]]:
    """No time limit expires until the test calls this."""
    with stopped_clock() as start:
        yield start


@pytest.fixture
async def sender() -> AsyncIterator[Sender]:
    async with Sender() as sender:
        yield sender
