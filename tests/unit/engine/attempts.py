"""Jobs and attempts for the tests of the engine's pure rules."""

from relay.engine.deliver.outcome import decide
from relay.model.delivery import NO_OTHERS, Job
from relay.model.destination import Destination
from tests.support.troubles import Reply, result_of

SHOP = Destination("shop", "http://127.0.0.1:1/")


def job(number=1, *, attempts=1, uncharged=0, **others):
    return Job(number, "shop", "t", None, "key", "application/json", b"", {}, attempts, attempts + uncharged, **others)


def attempt(of, status, destination=SHOP, *, retry_after_s=None, others=NO_OTHERS, rng=0.0):
    """Decides an attempt that has ended with this status or error class."""
    result = result_of(Reply(status, retry_after_s))
    return decide(of, result, destination, duration_s=0.1, rng=rng, now_epoch_s=0.0, others=others)
