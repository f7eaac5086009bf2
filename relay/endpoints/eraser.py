"""Erases what is left of an erased tenant: jobs that were uncommitted or running. Any replica may do it for all."""

from collections.abc import Callable
from datetime import datetime

from relay.database.connection.pool import Database
from relay.endpoints.erasure import ErasedTenant, erase_rest
from relay.endpoints.scope import Scope
from relay.model.endpoints import EndpointPolicy


class Eraser:
    """Takes the unfinished erasures in turn, and then pauses for `idle_s`. The audit log names `actor`."""

    def __init__(self, database: Database, policy: EndpointPolicy, idle_s: Callable[[], float], *, actor: str) -> None:
        self._database = database
        self._policy = policy
        self._idle_s = idle_s
        self._actor = actor
        # The erasure that was taken last. It has a time until its last step.
        self._tenant = ""
        self._erased_at: datetime | None = None
        self._total = ErasedTenant()

    async def step(self) -> float:
        """Handles the next jobs of one tenant; returns the seconds until the next step."""
        if self._erased_at is None:
            self._tenant, self._erased_at = await self._next()
            self._total = ErasedTenant()
        if self._erased_at is None:
            return self._idle_s()
        scope = Scope(self._database, self._policy, self._tenant, self._actor)
        self._total = self._total.then(await erase_rest(scope, self._erased_at, self._total.cursor))
        if self._total.cursor is None:
            if not self._total.left:
                await self._database.transact(("erasure_done", {"tenant": self._tenant, "erased_at": self._erased_at}))
            self._erased_at = None
        return 0.0

    async def _next(self) -> tuple[str, datetime | None]:
        """Returns the next erasure whose open transactions have ended, or ("", None) after the last."""
        [found] = await self._database.transact(("erasure_due", {"after": self._tenant, "open": []}))
        # Listing the transactions takes the server's lock tables, so an idle replica does not.
        if found:
            [transactions] = await self._database.transact(("transactions", {}))
            still_open = [row.id for row in transactions]
            [found] = await self._database.transact(("erasure_due", {"after": self._tenant, "open": still_open}))
        return (found[0].tenant, found[0].erased_at) if found else ("", None)
