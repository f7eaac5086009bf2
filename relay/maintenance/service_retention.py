"""Shares retention periods between the services that use one database, so that none deletes another's history.

The periods are stored, because a service's history needs protection even while none of its replicas is running.
"""

import hashlib
import json
import time
from collections.abc import Iterable
from typing import NamedTuple

from relay.config.sections import RetentionSection
from relay.database.connection.pool import Database
from relay.database.statements import Statement

_REFRESH_S = 600.0
# How long a service may continue to finish jobs after its last refresh.
_SLACK_S = 3_600.0


class OtherServices(NamedTuple):
    """The longest retention periods of the other services. `endpoints_done_s` covers those that serve endpoints."""

    done_s: float
    endpoints_done_s: float
    attempt_s: float


class ServiceRetention:
    """One configuration's row in outbox.service_retention."""

    def __init__(
        self, database: Database, destinations: Iterable[str], retention: RetentionSection, *, endpoints: bool
    ) -> None:
        self._database = database
        names = sorted(destinations)
        self._service = {"service": hashlib.sha256(json.dumps([names, endpoints]).encode()).digest()}
        self._row = {
            **self._service,
            "destinations": names,
            "endpoints": endpoints,
            "done_s": float(retention.done_s),
            "attempt_s": float(retention.attempt_s),
            "slack_s": _SLACK_S,
        }
        self._has_history = bool(names) or endpoints
        self._refresh_at_s = 0.0

    async def exchange(self) -> OtherServices:
        """Records this service's periods if a refresh is due, and returns the other services' periods."""
        now_s = time.monotonic()
        is_due = self._has_history and now_s >= self._refresh_at_s
        writes: list[Statement] = [("service_retention_write", self._row)] if is_due else []
        *_, [row] = await self._database.transact(*writes, ("service_retention_read", self._service))
        if is_due:
            self._refresh_at_s = now_s + _REFRESH_S
        return row.into(OtherServices)
