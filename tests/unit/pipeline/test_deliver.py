"""An attempt whose job expires before its request is written."""

import random
import time
from dataclasses import replace

from relay.http.sender import Sender
from relay.model.delivery import AttemptResult, Settlement
from relay.pipeline.deliver import Deliverer
from tests.integration.telemetry.traces.test_sampling import job
from tests.support.receiver import answering, receiving


async def test_the_job_is_released_and_its_destination_is_not_judged() -> None:
    expired = replace(job(1, None), expires_s=time.monotonic())
    async with Sender() as sender, receiving(answering()) as receiver:
        result = await Deliverer(sender.send, random.Random(1)).deliver(expired, receiver.destination())
    assert result == AttemptResult(Settlement(expired, "pending", charged=False), "neutral")
    assert receiver.connections == []
