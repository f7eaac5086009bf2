"""Jobs and attempts for the tests of the engine's pure rules."""

from relay.engine.deliver.outcome import decide
from relay.model.delivery import NO_OTHERS, Answer, ErrorClass, Fault, Job
from relay.model.destination import Destination
from tests.support.troubles import Reply

SHOP = Destination("shop", "http://127.0.0.1:1/")
_FAULTS = {"hangs": ErrorClass.DEADLINE, "resets": ErrorClass.READ}


def job(number=1, *, attempts=1, uncharged=0, **others):
    return Job(number, "shop", "t", None, "key", "application/json", b"", {}, attempts, attempts + uncharged, **others)


def result_of(reply):
    """Returns what the sender makes of a `Reply`, whose status may also be an error class."""
    if isinstance(reply.status, str):
        return Fault(ErrorClass(_FAULTS.get(reply.status, reply.status)), "it failed")
    return Answer(reply.status, {"retry-after": str(reply.retry_after_s)} if reply.retry_after_s else {}, b"")


def attempt(of, status, destination=SHOP, *, retry_after_s=None, others=NO_OTHERS, rng=0.0):
    """Decides an attempt that has ended with this status or error class."""
    result = result_of(Reply(status, retry_after_s))
    return decide(of, result, destination, duration_s=0.1, rng=rng, now_epoch_s=0.0, others=others)
