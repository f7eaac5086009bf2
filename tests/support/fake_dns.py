"""Host names that resolve as a test says, without a name server."""

import socket
from typing import Any

import pytest


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[str]]:
    """The addresses of each name in this process. No other name resolves."""
    known, resolve = dict[str, list[str]](), socket.getaddrinfo

    def getaddrinfo(host: str | bytes, port: Any, *_: Any, **__: Any) -> list[Any]:
        name = host.decode() if isinstance(host, bytes) else host
        numeric = {"type": socket.SOCK_STREAM, "flags": socket.AI_NUMERICHOST}
        return [entry for each in known.get(name, [name]) for entry in resolve(each, port, **numeric)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return known
