"""Logs one line for the failed attempts of all endpoints, since the operator need not repair them."""

import asyncio
import logging
import math
import time

from relay.model.delivery import Settlement
from relay.model.endpoints import is_endpoint
from relay.telemetry import event

_REMIND_S = 300.0


class EndpointFailureLog:
    """Sees the attempts of all databases, and writes at most one line in `remind_s`."""

    def __init__(self, *, interval_s: float = _REMIND_S) -> None:
        self._remind_s = interval_s
        self._logged_s = -math.inf
        # What has failed since the last line.
        self._attempts = 0
        self._endpoints: set[tuple[str, str]] = set()

    def record(self, settlement: Settlement) -> None:
        """Records the outcome of an attempt."""
        job = settlement.job
        if settlement.failure is None or not is_endpoint(job.destination):
            return
        self._attempts += 1
        self._endpoints.add((job.database_name, job.destination))
        if self._attempts > 1:
            return
        if (wait_s := self._logged_s + self._remind_s - time.monotonic()) > 0:
            asyncio.get_running_loop().call_later(wait_s, self._log)
        else:
            self._log()

    def _log(self) -> None:
        attempts, endpoints = self._attempts, len(self._endpoints)
        event(logging.INFO, "endpoint_attempts_failed", database="", attempts=attempts, endpoints=endpoints)
        self._attempts, self._endpoints, self._logged_s = 0, set(), time.monotonic()
