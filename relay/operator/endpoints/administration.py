"""What only the operator can do: search all tenants, and disable an endpoint so that its tenant cannot enable it."""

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

#: What a search can ask for: a state, or `failing` for an endpoint whose last attempt has failed.
CONDITIONS = ("active", "paused", "disabled", "failing")
#: How many endpoints one page scans.
SCAN_SIZE = 20_000
# The upper bound of `endpoints.max_per_tenant`.
_MOST_OF_TENANT = 100
# The cap of the counts of jobs: for all endpoints of a page together, and the minimum for one.
_TOTAL_COUNT_CAP = 4_000
_COUNTED_OF_EACH = 20


@dataclass(frozen=True, slots=True)
class FoundEndpoint:
    """An endpoint in the result of a search. It contains no credential.

    `condition` is its state, or `failing` if it is active and its last attempt has failed with `failing_why`.
    `waiting` and `dead` count its jobs; a count of `cap` means "or more".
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


@dataclass(frozen=True, slots=True)
class FoundEndpoints:
    """Endpoints by tenant. `cursor` is null after the last page; an earlier page can be short or empty."""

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
    """Returns the endpoints whose tenant, origin or name contains `text`, in upper or lower case.

    With `tenant` it reads only the endpoints of that tenant. If `exact`, `condition` is compared only with the field of
    that name, so that each endpoint has one, as in the overview's counts. Raises InvalidFieldError.
    """
    check_text(text=text, tenant=tenant, cursor=cursor)
    if condition is not None and condition not in CONDITIONS:
        raise InvalidFieldError("state", f"expected one of {', '.join(CONDITIONS)}")
    slot, _, after_tenant = (cursor or f"0:{tenant or ''}").partition(":")
    if not (slot.isascii() and slot.isdecimal() and len(slot) < 9):
        raise InvalidFieldError("cursor", "expected the cursor of the previous response")
    batch_size = SCAN_SIZE if tenant is None else _MOST_OF_TENANT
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
    more = len(rows) > limit or (tenant is None and page and page[-1].is_last)
    found = await _with_backlogs(database, [row for row in page if row.matches])
    return FoundEndpoints(found, f"{page[-1].slot}:{page[-1].tenant}" if more else None)


async def _with_backlogs(database: Database, rows: Sequence[Row]) -> list[FoundEndpoint]:
    if not rows:
        return []
    cap = min(viewing.COUNT_CAP, per_destination(_TOTAL_COUNT_CAP, len(rows), minimum=_COUNTED_OF_EACH))
    [counts] = await database.transact(("endpoint_backlogs", {"names": [row.name for row in rows], "cap": cap}))
    jobs = {each.name: each for each in counts}
    return [row.into(FoundEndpoint, waiting=jobs[row.name].waiting, dead=jobs[row.name].dead, cap=cap) for row in rows]


async def find_tenant(database: Database, name: str) -> str:
    """Returns the tenant that owns an endpoint. Raises NotFoundError."""
    [found] = await database.transact(("endpoint_tenant", {"name": name})) if is_endpoint_name(name) else [[]]
    if not found:
        raise NotFoundError(
            format_message("there is no endpoint {name!r}; search with `relay endpoint list`", name=name)
        )
    return str(found[0].tenant)


async def disable(scope: TenantScope, name: str) -> Endpoint:
    """Disables an endpoint until the operator enables it. Its tenant can read `scope.why`. Raises NotFoundError."""
    return await _set_state(scope, name, "disabled", "endpoint disable")


async def enable(scope: TenantScope, name: str) -> Endpoint:
    """Makes an endpoint active, whoever has paused or disabled it. Raises NotFoundError."""
    return await _set_state(scope, name, "active", "endpoint enable")


async def _set_state(scope: TenantScope, name: str, state: Literal["active", "disabled"], verb: str) -> Endpoint:
    async with scope.transaction() as transaction:
        row = await scope.lock_endpoint(transaction, name)
        if (row.state, state) != ("active", "active"):
            await transaction.fetch("endpoint_state", {"name": name, "state": state, "why": scope.why})
            await scope.audit(transaction, verb, name, was=row.state)
    return await viewing.show(scope, name, with_url=False)
