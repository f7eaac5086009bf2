"""Operator-only endpoint actions: search across tenants, and disable an endpoint so its tenant cannot enable it."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.endpoints.scope import TenantScope, check_text, is_endpoint_name
from relay.errors import InvalidFieldError, NotFoundError
from relay.model.endpoints import EndpointState
from relay.operator.endpoints import viewing
from relay.operator.endpoints.viewing import Endpoint
from relay.operator.status.snapshot import per_destination
from relay.text.messages import format_message

#: The values of the search's `condition` filter: a state, or `failing` if the endpoint's last attempt failed.
CONDITIONS = ("active", "paused", "disabled", "failing")
#: The maximum number of endpoints scanned for one page of search results.
SCAN_SIZE = 20_000
# The upper bound of `endpoints.max_per_tenant`.
_MAX_ENDPOINTS_PER_TENANT = 100
# Job counts are capped to keep a search cheap. The total cap is divided among the endpoints on a page, but each
# endpoint's cap is at least _MIN_COUNT_CAP.
_TOTAL_COUNT_CAP = 4_000
_MIN_COUNT_CAP = 20


@dataclass(frozen=True, slots=True)
class FoundEndpoint:
    """An endpoint in a search result, without credentials.

    `condition` is `failing` if the endpoint is active and its last attempt failed, and otherwise equals `state`.
    `failing_why` is that attempt's error. `waiting` and `dead` are job counts that stop at `cap`, so a count equal to
    `cap` is a lower bound.
    """

    name: str
    tenant: str
    origin: str
    topics: list[str]
    state: EndpointState
    failing_since: datetime | None
    failing_why: str | None
    condition: Literal["active", "failing", "paused", "disabled"]
    waiting: int
    dead: int
    cap: int
    description: str


@dataclass(frozen=True, slots=True)
class FoundEndpoints:
    """One page of endpoints, ordered by tenant.

    `cursor` is null on the last page. Earlier pages can be short or empty.
    """

    endpoints: list[FoundEndpoint]
    cursor: str | None


async def find(
    database: Database,
    text: str = "",
    *,
    tenant: str | None = None,
    condition: str | None = None,
    exact: bool = False,
    limit: int = 100,
    cursor: str | None = None,
) -> FoundEndpoints:
    """Returns the endpoints whose tenant, origin, name or description contains `text`, ignoring case.

    `tenant` restricts the search to one tenant. If `exact` is true, `condition` must equal `FoundEndpoint.condition`,
    so each endpoint matches only one condition, as in the overview's counts. Otherwise, an endpoint can match both its
    state and "failing". Raises InvalidFieldError.
    """
    check_text(text=text, tenant=tenant, cursor=cursor)
    if condition is not None and condition not in CONDITIONS:
        raise InvalidFieldError("state", f"expected one of {', '.join(CONDITIONS)}")
    slot, _, after_tenant = (cursor or f"0:{tenant or ''}").partition(":")
    if not (slot.isascii() and slot.isdecimal() and len(slot) < 9):
        raise InvalidFieldError("cursor", "expected the cursor of the previous response")
    batch_size = SCAN_SIZE if tenant is None else _MAX_ENDPOINTS_PER_TENANT
    scan = {
        "after_tenant": after_tenant,
        "after_slot": int(slot),
        "batch_size": batch_size,
        "limit": limit + 1,
        "tenant": tenant,
    }
    [rows] = await database.transact(
        ("endpoint_search", {"text": text, "condition": condition, "exact": exact, **scan})
    )
    page = rows[:limit]
    has_more = len(rows) > limit or (tenant is None and page and page[-1].is_last)
    endpoints = await _with_backlogs(database, [row for row in page if row.matches])
    return FoundEndpoints(endpoints, f"{page[-1].slot}:{page[-1].tenant}" if has_more else None)


async def _with_backlogs(database: Database, rows: Sequence[Row]) -> list[FoundEndpoint]:
    if not rows:
        return []
    cap = min(viewing.COUNT_CAP, per_destination(_TOTAL_COUNT_CAP, len(rows), minimum=_MIN_COUNT_CAP))
    [counts] = await database.transact(("endpoint_backlogs", {"names": [row.name for row in rows], "cap": cap}))
    jobs = {count.name: count for count in counts}
    return [row.into(FoundEndpoint, waiting=jobs[row.name].waiting, dead=jobs[row.name].dead, cap=cap) for row in rows]


async def find_tenant(database: Database, name: str) -> str:
    """Returns the tenant that owns an endpoint. Raises NotFoundError."""
    [rows] = await database.transact(("endpoint_tenant", {"name": name})) if is_endpoint_name(name) else [[]]
    if not rows:
        raise NotFoundError(
            format_message("there is no endpoint {name!r}; search with `relay endpoint list`", name=name)
        )
    return str(rows[0].tenant)


async def disable(scope: TenantScope, name: str) -> Endpoint:
    """Disables an endpoint so that only an operator can enable it again. Raises NotFoundError.

    The reason (`scope.why`) is visible to the tenant.
    """
    return await _set_state(scope, name, "disabled", "endpoint disable")


async def enable(scope: TenantScope, name: str) -> Endpoint:
    """Makes an endpoint active, regardless of who paused or disabled it. Raises NotFoundError."""
    return await _set_state(scope, name, "active", "endpoint enable")


async def _set_state(scope: TenantScope, name: str, state: Literal["active", "disabled"], verb: str) -> Endpoint:
    async with scope.transaction() as transaction:
        row = await scope.lock_endpoint(transaction, name)
        if (row.state, state) != ("active", "active"):
            await transaction.fetch("endpoint_state", {"name": name, "state": state, "why": scope.why})
            await scope.audit(transaction, verb, name, was=row.state)
    return await viewing.show(scope, name, with_url=False)
