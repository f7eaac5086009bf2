"""A baseline loop that only sends HTTP requests with the relay's own client, without a database."""

import asyncio
import itertools
import uuid

from relay.http.sender import Sender
from relay.model.delivery import Response
from relay.model.destination import Destination


def _headers(key: str) -> list[tuple[str, str]]:
    return [
        ("Content-Type", "application/json"),
        ("User-Agent", "bench"),
        ("Idempotency-Key", key),
        ("webhook-id", key),
        ("webhook-timestamp", "1700000000"),
        ("webhook-signature", "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="),
        ("Relay-Topic", "order.paid"),
        ("Relay-Sequence", "123456"),
        ("Relay-Attempt", "1"),
    ]


async def with_sender(url: str, jobs: int, in_flight: int, body: bytes) -> None:
    """Posts with the relay's own client."""
    keys = itertools.islice(iter(lambda: str(uuid.uuid4()), None), jobs)
    destination = Destination(name="bench", url=url)
    async with Sender() as sender:

        async def work() -> None:
            for key in keys:
                response = await sender.send(destination, _headers(key), body)
                assert isinstance(response, Response)

        await asyncio.gather(*(work() for _ in range(in_flight)))
