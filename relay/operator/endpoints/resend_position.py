"""Saves the position of an unfinished portal resend, and detects resends that started after a preview.

A portal session ends before the hourly limit resets. Starting again from a later time is no substitute for the cursor,
because a backlog's jobs are all delivered at about the same time.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from relay.endpoints.scope import TenantScope


@dataclass(frozen=True, slots=True)
class ResendPosition:
    """The form fields that define the range, and the cursor from which to continue."""

    fields: Mapping[str, str]
    cursor: str


async def save_position(scope: TenantScope, name: str, fields: Mapping[str, str], cursor: str | None) -> None:
    """Records where a resend has paused, or that it is finished. The caller must check that the tenant owns `name`."""
    async with scope.database.transaction() as transaction:
        # The trigger operation_store_state stores the position in outbox.resend_position.
        await scope.audit(transaction, "endpoint resend", name, range=dict(fields), cursor=cursor)


async def load_position(scope: TenantScope, name: str) -> ResendPosition | None:
    """Returns the position of the endpoint's unfinished resend. The caller must check that the tenant owns `name`."""
    rows = await scope.database.fetch("endpoint_resend_position", {"name": name})
    return rows[0].into(ResendPosition) if rows else None


async def clear_position(scope: TenantScope, name: str) -> None:
    """Forgets the endpoint's unfinished resend, if any. The caller must check that the tenant owns `name`."""
    if position := await load_position(scope, name):
        await save_position(scope, name, position.fields, None)


async def load_revision(scope: TenantScope, name: str) -> str:
    """Returns a text that each change and resend of the endpoint alters. The caller must check the tenant, too."""
    [row] = await scope.database.fetch("endpoint_revision", {"name": name})
    return str(row.revision)
