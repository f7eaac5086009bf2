"""Retries many waiting jobs at once."""

from functools import partial
from typing import Unpack

from relay.operator.bulk import Bulk, How, make_due
from relay.operator.selection import WIDTH, Selection, Walk, tenant_walk
from relay.rules.operations.report import Report
from relay.rules.operations.retry import retryable, waits_for_retry


class Retries(Bulk):
    """Makes jobs due that wait for a retry."""

    async def retry(self, selection: Selection, *, reset_attempts: bool = False, **how: Unpack[How]) -> Report:
        """Makes the selected jobs due, by destination, priority and the time of their retry; a tenant's by id.

        Each keeps its place in its entity's order, and the attempts that it has used unless `reset_attempts`.
        """
        parameters = {"reset_attempts": reset_attempts, "actor": self._actor, "why": how.get("why")}
        act = partial(make_due, self._database, "retry", parameters)
        return await self._change(selection, Report("retry", how.get("dry_run", False)), retryable, act, how)

    async def _walks(self, pinned: Selection) -> list[Walk]:
        if of_tenant := await tenant_walk(self._database, pinned, waits_for_retry, status="pending", due=False):
            return [of_tenant]
        [[(began,)], ranges] = await self._database.transact(
            ("now", {}), ("retry_ranges", {"destination": pinned.destination})
        )
        filters = {**pinned.filters, "error": pinned.error, "width": WIDTH, "began": began}
        return [
            Walk("retries", {**filters, "destination": name, "priority": priority}, fits=waits_for_retry)
            for name, priority in ranges
        ]
