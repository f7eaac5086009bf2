"""Sizes a replica's payload budget to its memory limit. The estimates come from docs/design/performance.md."""

import math
from collections.abc import Collection
from dataclasses import dataclass

from relay.model.body import BodyField
from relay.model.claim import MAX_PAYLOAD_BYTES
from relay.model.destination import Destination
from relay.rules.connection_budget import BYTES_PER_CONNECTION, default_connections

_MIB = 1 << 20
DEFAULT_BYTES = 256 * _MIB
# The baseline memory of a replica with the web server and tracing enabled, before it claims any jobs.
_BASE_BYTES = 100 * _MIB
_DATABASE_BYTES = _MIB
# The smallest default payload budget, which has room for several payloads of 1 MiB. It is doubled if endpoints are
# enabled, because many of them can stall at the same time.
_MINIMUM_BYTES = 8 * _MIB
_SETTING = "replica.payload_budget_bytes"


@dataclass(frozen=True, slots=True)
class PayloadPlan:
    """The effective payload budget in bytes, a message that explains it, and a warning if it may not fit in memory."""

    size: int
    description: str
    warning: str | None


def plan_payload_budget(
    setting: int | None,
    *,
    memory_bytes: int,
    destinations: Collection[Destination] = (),
    endpoints: bool = False,
    databases: int = 0,
    max_connections: int | None = None,
) -> PayloadPlan:
    """Returns the payload budget: `setting` if it is set, or else the default, reduced to fit in `memory_bytes`.

    `databases` is 0 for a single database, and `max_connections` is the configured connection budget.
    """
    base = _BASE_BYTES + databases * _DATABASE_BYTES
    # The budget counts rendered bodies, but not the decoded copy of its payload that a template reads while rendering.
    max_decoded = sum(_concurrency(each) for each in destinations if _decodes_payloads(each)) * MAX_PAYLOAD_BYTES
    free = memory_bytes - base - _connection_bytes(destinations, memory_bytes, max_connections, endpoints=endpoints)
    minimum = _MINIMUM_BYTES * (2 if endpoints else 1)
    largest = max(minimum, max(free // 2, free - max_decoded) // _MIB * _MIB)
    size = setting or min(DEFAULT_BYTES, largest)

    memory = f"{_mib(memory_bytes)} of memory"
    if setting:
        reason = f"set by {_SETTING}"
    elif size < DEFAULT_BYTES:
        reason = f"lowered from the default of {_mib(DEFAULT_BYTES)} for {memory}"
    else:
        reason = f"the default of {_SETTING}"

    def memory_for(budget: int) -> int:
        return budget + min(budget, max_decoded)

    needed = _mib(memory_bytes - free + memory_for(size))
    risk = "so a backlog of large jobs can get the replica killed"
    warning = None
    if base + memory_for(min(size, minimum)) > memory_bytes:
        warning = (
            f"{memory} is too little for a replica and its payload budget of {_mib(size)} ({_SETTING}), {risk}; "
            f"raise the memory limit to at least {needed}"
        )
    elif size > largest:
        warning = (
            f"{_SETTING} is {size} ({_mib(size)}), which does not fit in {memory}, {risk}; remove the setting, "
            f"lower it to {largest}, or raise the memory limit to at least {needed}"
        )
    return PayloadPlan(size, f"a budget of {_mib(size)} for payloads, {reason}", warning)


def _decodes_payloads(destination: Destination) -> bool:
    bodies = (branch.body for entry in destination.requests for branch in entry.branches.values() if branch.body)
    fields = (part for body in bodies for part in body.parts if isinstance(part, BodyField))
    return any(field.path is not None or field.name == "payload_text" for field in fields)


def _connection_bytes(
    destinations: Collection[Destination], memory_bytes: int, max_connections: int | None, *, endpoints: bool
) -> int:
    """Returns the memory to leave for TLS buffers, and for response bodies that `success_when` checks."""
    # Assume at most the default connection budget. A larger budget is rarely used in full, so it should not reduce the
    # memory available for payloads.
    default = default_connections(memory_bytes)
    budget = min(default, max_connections or default)
    for_endpoints = budget // 2 if endpoints else 0
    tls = sum(_concurrency(each) for each in destinations if each.url.lower().startswith("https:"))
    checked = sum(_concurrency(each) for each in destinations if each.checks_responses)
    return (for_endpoints + min(tls + checked, budget - for_endpoints)) * BYTES_PER_CONNECTION


def _concurrency(destination: Destination) -> int:
    return min(destination.max_in_flight, destination.max_in_flight_total or destination.max_in_flight)


def _mib(size: int) -> str:
    return f"{math.ceil(size / _MIB):,} MiB"
