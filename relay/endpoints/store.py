"""The statements by which a replica finds and loads the endpoints that have due jobs, and records their health."""

import math
from collections.abc import Sequence
from typing import NamedTuple

from relay.database.connection.pool import Database
from relay.database.statements import Parameters, Statement
from relay.endpoints.outcome import EndpointOutcome, aggregate_outcomes
from relay.engine.flow.breaker import FAILURES_TO_OPEN
from relay.model.delivery import Settlement
from relay.model.endpoints import EndpointPolicy, StoredEndpoint

#: Where the walk begins; see outbox.after_endpoints.
SCAN_START = "ep"


class PollResult(NamedTuple):
    """The row of endpoint_poll.sql. The seconds are infinite if nothing is planned."""

    names: Sequence[str]
    more: bool
    next_due_s: float
    probe_in_s: float
    changed: bool
    has_maintenance: bool


class ScanResult(NamedTuple):
    """The endpoints with `due` jobs in one step of the walk, those of them that are `overdue`, and where to resume."""

    due: Sequence[str]
    overdue: Sequence[str]
    after: str


class ChangedEndpoints(NamedTuple):
    """How many `endpoints` were taken, those of them that are `unsealed`, and the others that have `due` jobs."""

    endpoints: int
    unsealed: Sequence[str]
    due: Sequence[str]


class EndpointStore:
    """The statements of a replica that has the keys `key_ids`."""

    def __init__(self, database: Database, key_ids: Sequence[str], *, lease_s: float) -> None:
        self._database = database
        self._keys = {"key_ids": list(key_ids)}
        self._lease_s = float(lease_s)

    async def poll(self, *, lookback_s: float, limit: int) -> PollResult:
        """Reads the newest `limit` jobs that became due within `lookback_s`, and what else is due."""
        parameters = {**self._keys, "lookback_s": lookback_s, "limit": limit}
        [[row]] = await self._database.transact(("endpoint_poll", parameters))
        next_due_s, probe_in_s = (math.inf if each is None else each for each in (row.next_due_s, row.probe_in_s))
        return row.into(PollResult, next_due_s=next_due_s, probe_in_s=probe_in_s)

    async def scan(self, after: str, *, limit: int, wanted: int, sifts: bool = True) -> ScanResult:
        """Visits at most `limit` endpoints with pending jobs, until it has found `wanted` with due ones."""
        parameters = {"after": after, "limit": limit, "wanted": wanted, "sifts": sifts}
        [found] = await self._database.transact(("endpoint_scan", parameters))
        return ScanResult(
            due=[row.name for row in found if row.due],
            overdue=[row.name for row in found if row.overdue],
            after=next((row.name for row in found if row.more), SCAN_START),
        )

    async def take_changed(self, *, limit: int) -> ChangedEndpoints:
        """Takes at most `limit` endpoints that were added or changed."""
        [found] = await self._database.transact(("endpoint_changed", {**self._keys, "limit": limit}))
        unsealed = [row.name for row in found if row.unsealed]
        return ChangedEndpoints(len(found), unsealed, [row.name for row in found if row.due and not row.unsealed])

    async def load(self, names: Sequence[str], *, probes: int) -> list[StoredEndpoint]:
        """Returns those of these endpoints that can be sent to now, and takes at most `probes` probes of others."""
        parameters = {**self._keys, "names": list(names), "probes": probes, "lease_s": self._lease_s}
        [found] = await self._database.transact(("endpoint_load", parameters))
        return [StoredEndpoint(*row) for row in found]


def outcome_statements(settlements: Sequence[Settlement], policy: EndpointPolicy, actor: str) -> list[Statement]:
    """Returns the statement that writes what these attempts say about endpoints; none if they say nothing."""
    found = aggregate_outcomes(settlements)
    return [("endpoint_outcomes", {**_outcome_parameters(found, policy), "actor": actor})] if found else []


def _outcome_parameters(found: Sequence[EndpointOutcome], policy: EndpointPolicy) -> Parameters:
    """Returns what endpoint_outcomes.sql writes, and the limits by which it decides."""
    return {
        "names": [each.name for each in found],
        "versions": [each.version for each in found],
        "delivered": [each.delivered for each in found],
        "responded": [each.responded for each in found],
        "gone": [each.gone for each in found],
        "failures": [each.failures for each in found],
        "errors": [each.error and each.error.replace("\0", "\ufffd") for each in found],
        "waits_s": [each.wait_s for each in found],
        "retries_s": [each.retry_s for each in found],
        "job_failed": [each.job_failed for each in found],
        "at_once": [each.learned and each.learned.at_once for each in found],
        "per_s": [each.learned and each.learned.per_s for each in found],
        "failures_to_probe": FAILURES_TO_OPEN,
        "probe_cap_s": policy.probe_cap_s,
        "failing_after_s": policy.template.failing_after_s,
        "disable_after_s": policy.disable_after_s,
    }
