"""Attempts whose job or lease expires before the request is sent."""

import asyncio
import json
import time
from dataclasses import replace

from relay.http.sender import Sender
from relay.model.delivery import AttemptResult, Settlement
from relay.model.destination import RequestTemplate
from relay.rules.requests.body_syntax import parse_body
from tests.support.engine.standalone import new_deliverer
from tests.support.receiver import raw_receiver, respond_with
from tests.support.samples import traced_job


async def test_expired_job_is_released_unsent_without_affecting_destination_health() -> None:
    expired = replace(traced_job(1, None), expires_s=time.monotonic())
    async with Sender() as sender, raw_receiver(respond_with()) as receiver:
        result = await new_deliverer(sender.send).deliver(expired, receiver.destination())
    assert result == AttemptResult(Settlement(expired, "pending", counts_as_attempt=False), "neutral")
    assert receiver.connections == []


async def test_job_is_released_if_its_lease_expires_while_the_body_is_rendered() -> None:
    wide, lease_s = replace(traced_job(1, None), body=json.dumps([0] * 1_000).encode()), [60.0]
    async with Sender() as sender, raw_receiver(respond_with()) as receiver:
        destination = receiver.destination(requests=(RequestTemplate("*", body=parse_body("{$[-1]}")),))
        deliverer = new_deliverer(sender.send, remaining_s=lambda _job: lease_s[-1])
        asyncio.get_running_loop().call_soon(lease_s.append, 0.0)
        result = await deliverer.deliver(wide, destination)
    assert result == AttemptResult(Settlement(wide, "pending", counts_as_attempt=False), "neutral")
    assert receiver.connections == []
