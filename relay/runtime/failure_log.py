"""Summarizes the failed attempts of all customer endpoints in one log line, since the operator need not fix them."""

import asyncio
import logging
import math
import time

from relay.model.delivery import Settlement
from relay.model.endpoints import is_endpoint
from relay.telemetry import event

_LOG_INTERVAL_S = 300.0


class EndpointFailureLog:
    """Counts failed endpoint attempts in all databases, and logs at most one line per `interval_s`."""

    def __init__(self, *, interval_s: float = _LOG_INTERVAL_S) -> None:
        self._interval_s = interval_s
        self._logged_s = -math.inf
        # The failed attempts and the affected endpoints since the last log line.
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
        if (wait_s := self._logged_s + self._interval_s - time.monotonic()) > 0:
            asyncio.get_running_loop().call_later(wait_s, self._log)
        else:
            self._log()

    def _log(self) -> None:
        attempts, endpoints = self._attempts, len(self._endpoints)
        event(logging.INFO, "endpoint_attempts_failed", database="", attempts=attempts, endpoints=endpoints)
        self._attempts, self._endpoints, self._logged_s = 0, set(), time.monotonic()
