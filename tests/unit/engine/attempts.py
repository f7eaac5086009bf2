"""Builds jobs and attempt results for tests of the engine's I/O-free decision logic."""

from relay.engine.deliver.outcome import decide_outcome
from relay.model.delivery import NO_RECENT_RESULTS, Job
from relay.model.destination import Destination
from tests.support.failure_scenarios import Reply, to_send_result

SHOP = Destination("shop", "http://127.0.0.1:1/")


def job(number=1, *, attempts=1, uncharged=0, **observed):
    return Job(
        number, "shop", "t", None, "key", "application/json", b"", {}, attempts, attempts + uncharged, **observed
    )


def attempt(of, status, destination=SHOP, *, retry_after_s=None, observed=NO_RECENT_RESULTS, rng=0.0):
    """Returns the outcome of an attempt that ended with the given HTTP status or error class."""
    result = to_send_result(Reply(status, retry_after_s))
    return decide_outcome(of, result, destination, duration_s=0.1, jitter=rng, now_epoch_s=0.0, recent=observed)
