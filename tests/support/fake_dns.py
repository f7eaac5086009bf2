"""A fake resolver in which a test defines the addresses of host names."""

import socket
from typing import Any

import pytest


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[str]]:
    """Returns a dict from host names to addresses, which replaces DNS in this process. Other names do not resolve."""
    known, resolve = dict[str, list[str]](), socket.getaddrinfo

    def getaddrinfo(host: str | bytes, port: Any, *_: Any, **__: Any) -> list[Any]:
        name = host.decode() if isinstance(host, bytes) else host
        numeric = {"type": socket.SOCK_STREAM, "flags": socket.AI_NUMERICHOST}
        return [entry for each in known.get(name, [name]) for entry in resolve(each, port, **numeric)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return known
