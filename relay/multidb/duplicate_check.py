"""Detects two names for one database while a replica runs; `relay.multidb.duplicates` has the rule.

The names answer at different times, and a name may later lead to another database.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable

from relay.multidb.duplicates import Identities

# How long a name waits for the identity of an earlier name in the list. If the earlier name answers later and is the
# same database, the earlier name takes the database over.
_EARLIER_S = 1.0


class DuplicateCheck:
    """Tracks which database each name leads to. It calls `recheck` with each name that must be checked again."""

    def __init__(self, recheck: Callable[[str], None]) -> None:
        self.identities = Identities(())
        self._recheck = recheck
        # The names whose identity is being read: since when, and the event that is set when it arrives.
        self._expected: dict[str, tuple[float, asyncio.Event]] = {}

    def expect(self, name: str) -> None:
        """Records that this name's identity is being read. Later names wait for it, until `judge` or `miss`."""
        self._expected.setdefault(name, (time.monotonic(), asyncio.Event()))

    def cancel_expected(self, name: str) -> None:
        """Ends the wait of later names for this name's identity."""
        if expected := self._expected.pop(name, None):
            expected[1].set()

    async def find_duplicate(self, name: str, identity: str) -> str | None:
        """Records the identity of a name's database. Returns the other name that serves it instead, if any."""
        identities = self.identities
        is_new = identity != identities.by_name.get(name)
        if is_new:
            # After a restart of the server, its former aliases have a new identity too.
            former = identities.aliases(name)
            identities.record(name, identity)
            for each in former | {each for each in identities.aliases(name) if identities.precedes(name, each)}:
                self.expect(each)
                self._recheck(each)
        self.cancel_expected(name)
        if is_new:
            await self._earlier_answers(name)
        duplicate_of = identities.duplicate_of(name)
        if duplicate_of is not None and identities.precedes(name, duplicate_of):
            self._recheck(duplicate_of)
        return duplicate_of

    def release(self, name: str, *, forget: bool = False) -> None:
        """Records that a name has disconnected, and has the first other name of that database checked again."""
        identities = self.identities
        identity = identities.by_name.get(name)
        identities.release(name)
        if forget:
            identities.record(name, None)
            self.cancel_expected(name)
        if identity is not None and (first := identities.first_name(identity)) not in {None, name}:
            self._recheck(str(first))

    async def _earlier_answers(self, name: str) -> None:
        for each, (since_s, answered) in list(self._expected.items()):
            if self.identities.precedes(each, name):
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(since_s + _EARLIER_S - time.monotonic()):
                        await answered.wait()
