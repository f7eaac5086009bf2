"""What a failed attempt says about whether the receiver has processed its job."""

from relay.model.delivery import HARMLESS_CLASSES, HARMLESS_STATUSES, ErrorClass, Failure

# 502, and Cloudflare's forms of it.
_BAD_GATEWAY = frozenset({502, *range(520, 527), 530})
#: These are the usual signs of an outage, so time alone causes early tries after them. A bad gateway or a TLS error
#: may also follow a request that was processed, so they are not harmless.
OUTAGE_STATUSES = frozenset({401, 403, 404, 503}) | _BAD_GATEWAY
OUTAGE_CLASSES = HARMLESS_CLASSES | {ErrorClass.TLS}

_UNANSWERED = _BAD_GATEWAY | {429, 503, 504, None}


def is_harmless(failure: Failure) -> bool:
    """Whether the request has certainly had no effect."""
    return failure.status in HARMLESS_STATUSES or failure.error_class in HARMLESS_CLASSES


def suggests_outage(failure: Failure) -> bool:
    """Whether the failure is one after which time alone causes early tries."""
    return failure.status in OUTAGE_STATUSES or failure.error_class in OUTAGE_CLASSES


def is_unanswered(failure: Failure) -> bool:
    """Whether the receiver's own code has given no verdict on the job."""
    return failure.status in _UNANSWERED
