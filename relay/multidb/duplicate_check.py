"""Detects at run time that two names refer to the same database. `relay.multidb.duplicates` decides which name wins.

Each name's database reports an identity string (identity.sql). These arrive at different times, and a name may later
point to another database.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable

from relay.multidb.duplicates import Identities

# How long to wait for the identities of names that come earlier in the list. If an earlier name responds after this
# timeout and turns out to be the same database, the earlier name takes over.
_PRECEDENCE_TIMEOUT_S = 1.0


class DuplicateCheck:
    """Tracks which database each name refers to. Calls `recheck` with each name that must be identified again."""

    def __init__(self, recheck: Callable[[str], None]) -> None:
        self.identities = Identities(())
        self._recheck = recheck
        # The identity reads in progress, by name: the start time, and an event that is set when the read ends.
        self._expected: dict[str, tuple[float, asyncio.Event]] = {}

    def expect(self, name: str) -> None:
        """Records that the identity of the database `name` is being read.

        Names later in the list wait until `find_duplicate` or `cancel_expected` is called for this name.
        """
        self._expected.setdefault(name, (time.monotonic(), asyncio.Event()))

    def cancel_expected(self, name: str) -> None:
        """Unblocks the tasks that are waiting for this name's identity."""
        if expected := self._expected.pop(name, None):
            expected[1].set()

    async def find_duplicate(self, name: str, identity: str) -> str | None:
        """Records a name's database identity. Returns the name that it duplicates, or None if it may be served."""
        identities = self.identities
        is_new = identity != identities.by_name.get(name)
        if is_new:
            # A server restart changes the identity, so the name's previous aliases must be identified again too.
            previous_aliases = identities.aliases(name)
            identities.record(name, identity)
            for alias in previous_aliases | {
                alias for alias in identities.aliases(name) if identities.precedes(name, alias)
            }:
                self.expect(alias)
                self._recheck(alias)
        self.cancel_expected(name)
        if is_new:
            await self._wait_for_earlier_names(name)
        duplicate_of = identities.duplicate_of(name)
        if duplicate_of is not None and identities.precedes(name, duplicate_of):
            self._recheck(duplicate_of)
        return duplicate_of

    def release(self, name: str, *, forget: bool = False) -> None:
        """Records that `name` has disconnected, so that another name for the same database can take over."""
        identities = self.identities
        identity = identities.by_name.get(name)
        identities.release(name)
        if forget:
            identities.record(name, None)
            self.cancel_expected(name)
        if identity is not None and (first := identities.first_name(identity)) not in {None, name}:
            self._recheck(str(first))

    async def _wait_for_earlier_names(self, name: str) -> None:
        for other, (since_s, identified) in list(self._expected.items()):
            if self.identities.precedes(other, name):
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(since_s + _PRECEDENCE_TIMEOUT_S - time.monotonic()):
                        await identified.wait()
