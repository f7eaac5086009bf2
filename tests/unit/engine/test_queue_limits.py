"""How a destination's queue reacts when `rate_per_s_total` is added or removed."""

import time
from dataclasses import replace

from relay.engine.dispatch.queue import DestinationQueue
from relay.model.destination import Destination

SHOP = Destination("shop", "http://127.0.0.1/", max_in_flight=3)
LIMITED = replace(SHOP, rate_per_s_total=100.0)


def test_new_rate_per_s_total_blocks_jobs_until_the_replica_has_a_share_of_the_limit() -> None:
    queue = DestinationQueue(SHOP)
    queue.configure(LIMITED)
    assert queue.flow.free(time.monotonic()) == 0


def test_removing_rate_per_s_total_unblocks_the_queue() -> None:
    queue = DestinationQueue(LIMITED)
    queue.configure(SHOP)
    assert queue.flow.free(time.monotonic()) == SHOP.max_in_flight
