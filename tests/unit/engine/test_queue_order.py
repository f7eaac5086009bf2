"""Prioritized jobs alternate with the other jobs in a destination's queue."""

import math

from relay.engine.dispatch.queue import DestinationQueue
from relay.model.destination import Destination
from relay.operator.direct_delivery import synthetic_job


def test_prioritized_jobs_cannot_repeatedly_overtake_a_job_evicted_from_the_queue():
    queue, started = DestinationQueue(Destination("mail", "http://127.0.0.1:9/", max_in_flight=1)), []
    for _ in range(2):
        queue.put(synthetic_job("mail", "t", "{}", "busy"))
        queue.put_prioritized(synthetic_job("mail", "t", "{}", "quiet"))
        # The receiver is slow, so only one of the two jobs may stay in the queue.
        assert queue.pop_surplus(math.inf) is not None
        started.append(queue.pop().database_name)
    assert started == ["quiet", "busy"]
