"""A fake DNS resolver whose results the test controls."""

import socket
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from relay.http.sender import Sender
from relay.model.delivery import RequestResult
from tests.support.receiver import HEADERS, Receiver


class FakeResolver:
    """Replaces the system resolver for `*.test` names. Lookups of `hangs.*.test` block until `released` is set."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.asked: list[str] = []
        self.records: dict[str, list[str]] = {}
        self.released = threading.Event()
        self._original = socket.getaddrinfo
        monkeypatch.setattr(socket, "getaddrinfo", self._resolve)

    def _resolve(self, host: Any, *arguments: Any, **options: Any) -> Any:
        name = host.decode() if isinstance(host, bytes) else str(host)
        if not name.endswith(".test"):
            return self._original(host, *arguments, **options)
        self.asked.append(name)
        if name.startswith("hangs."):
            self.released.wait(120)
        addresses = self.records.get(name, ["127.0.0.1"])
        if not addresses:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return [entry for each in addresses for entry in self._original(each, *arguments, **options)]


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeResolver]:
    """Installs a `FakeResolver`, and releases its blocked lookups after the test."""
    built = FakeResolver(monkeypatch)
    yield built
    built.released.set()


async def send(sender: Sender, receiver: Receiver, host: str, **settings: object) -> RequestResult:
    destination = receiver.destination(url=f"http://{host}:{receiver.port}/", **settings)
    return await sender.send(destination, HEADERS, b"{}")
