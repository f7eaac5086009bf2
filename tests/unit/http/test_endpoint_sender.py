"""The sender for endpoints keeps the connections to a limited number of hosts."""

import pytest

from relay.http.endpoints import sender as endpoint_sender
from relay.http.endpoints.sender import EndpointSender
from relay.model.delivery import Response
from tests.support.receiver import HEADERS, keep_answering, receiving


async def test_the_host_that_was_used_longest_ago_loses_its_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    async with (
        EndpointSender() as sender,
        receiving(keep_answering) as first,
        receiving(keep_answering) as second,
        receiving(keep_answering) as third,
    ):
        monkeypatch.setattr(endpoint_sender, "_EXTRA_TRANSPORTS", 2 - sender.pool.size)
        for receiver in (first, second, first, third, first, second):
            assert isinstance(await sender.send(receiver.destination(), HEADERS, b"{}"), Response)
        assert [len(each.connections) for each in (first, second, third)] == [1, 2, 1]
