"""Logs resource exhaustion once per episode, however many requests and background loops run into it."""

import logging
import math
import time

from relay.errors import Resource, ShortageError
from relay.telemetry.log import event

# Exhaustion of a resource is logged again only after this long without an occurrence.
_QUIET_PERIOD_S = 300.0

_last_seen_s: dict[Resource, float] = {}


def report(error: ShortageError) -> None:
    """Logs the exhausted resource with advice, unless the same resource was also exhausted recently."""
    now_s = time.monotonic()
    if now_s - _last_seen_s.get(error.resource, -math.inf) > _QUIET_PERIOD_S:
        # The log event has no database field, because the exhaustion affects the whole process.
        event(logging.ERROR, "resources_exhausted", database=None, resource=error.resource, advice=error.remedy)
    _last_seen_s[error.resource] = now_s
