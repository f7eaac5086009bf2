"""What holds back the queue of a destination, and what ends that."""

import time
from dataclasses import replace

from relay.engine.dispatch.queue import DestinationQueue
from relay.model.destination import Destination

SHOP = Destination("shop", "http://127.0.0.1/", max_in_flight=3)
LIMITED = replace(SHOP, rate_per_s_total=100.0)


def test_a_new_rate_limit_for_the_fleet_starts_no_job_before_the_replica_has_its_share() -> None:
    queue = DestinationQueue(SHOP)
    queue.configure(LIMITED)
    assert queue.flow.free(time.monotonic()) == 0


def test_a_removed_rate_limit_for_the_fleet_holds_no_job_back() -> None:
    queue = DestinationQueue(LIMITED)
    queue.configure(SHOP)
    assert queue.flow.free(time.monotonic()) == SHOP.max_in_flight
