"""Jobs that are put ahead leave every second place to the others."""

import math

from relay.engine.dispatch.queue import DestinationQueue
from relay.model.destination import Destination
from relay.operator.direct_delivery import synthetic_job


def test_a_job_that_was_passed_and_then_released_as_surplus_is_not_passed_again():
    queue, started = DestinationQueue(Destination("mail", "http://127.0.0.1:9/", max_in_flight=1)), []
    for _ in range(2):
        queue.put(synthetic_job("mail", "t", "{}", "busy"))
        queue.put_prioritized(synthetic_job("mail", "t", "{}", "quiet"))
        # The receiver is slow, so only one of them may go on waiting.
        assert queue.pop_surplus(math.inf) is not None
        started.append(queue.pop().database_name)
    assert started == ["quiet", "busy"]
