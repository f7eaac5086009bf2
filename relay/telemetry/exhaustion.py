"""Logs a shortage once, however many attempts and loops of this process meet it."""

import logging
import math
import time

from relay.errors import Resource, ShortageError
from relay.telemetry.log import event

# A shortage counts as a new one after so long without it.
_OVER_S = 300.0

_last_seen_s: dict[Resource, float] = {}


def report(lack: ShortageError) -> None:
    """Logs the shortage with its remedy, unless it still lasts."""
    now_s = time.monotonic()
    if now_s - _last_seen_s.get(lack.resource, -math.inf) > _OVER_S:
        # The event names no database, because the whole process lacks the resource.
        event(logging.ERROR, "resources_exhausted", database=None, resource=lack.resource, advice=lack.remedy)
    _last_seen_s[lack.resource] = now_s
