"""The sender for endpoints keeps connections open to a limited number of hosts."""

import pytest

from relay.http.endpoints import sender as endpoint_sender
from relay.http.endpoints.sender import EndpointSender
from relay.model.delivery import Response
from tests.support.receiver import HEADERS, keep_responding, raw_receiver


async def test_least_recently_used_host_loses_its_connection_at_the_host_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    async with (
        EndpointSender() as sender,
        raw_receiver(keep_responding) as first,
        raw_receiver(keep_responding) as second,
        raw_receiver(keep_responding) as third,
    ):
        monkeypatch.setattr(endpoint_sender, "_EXTRA_TRANSPORTS", 2 - sender.pool.size)
        for receiver in (first, second, first, third, first, second):
            assert isinstance(await sender.send(receiver.destination(), HEADERS, b"{}"), Response)
        assert [len(each.connections) for each in (first, second, third)] == [1, 2, 1]
