"""Applies the rule for duplicates (`relay.rules.databases.duplicates`) to names that answer singly, and may move."""

import asyncio
import contextlib
import time
from collections.abc import Callable

from relay.rules.databases.duplicates import Identities

# How long a name waits for an earlier one that is being asked. If that answers later, it takes over.
_EARLIER_S = 1.0


class Twins:
    """`doubt` gets each name that should be judged again."""

    def __init__(self, doubt: Callable[[str], None]) -> None:
        self.identities = Identities(())
        self._doubt = doubt
        # The names that are being asked, since when, and what their answer sets.
        self._expected: dict[str, tuple[float, asyncio.Event]] = {}

    def expect(self, name: str) -> None:
        """Makes later names wait for this one's identity, until `judge` or `miss`."""
        self._expected.setdefault(name, (time.monotonic(), asyncio.Event()))

    def miss(self, name: str) -> None:
        """Lets no name wait for this one any longer."""
        if expected := self._expected.pop(name, None):
            expected[1].set()

    async def judge(self, name: str, identity: str) -> str | None:
        """Records what a name leads to. Returns the name to which it has to leave its database, if there is one."""
        identities = self.identities
        is_new = identity != identities.of.get(name)
        if is_new:
            # After a restart of the server, its former aliases have a new identity too.
            former = identities.aliases(name)
            identities.note(name, identity)
            for each in former | {each for each in identities.aliases(name) if identities.precedes(name, each)}:
                self.expect(each)
                self._doubt(each)
        self.miss(name)
        if is_new:
            await self._earlier_answers(name)
        twin = identities.twin_of(name)
        if twin is not None and identities.precedes(name, twin):
            self._doubt(twin)
        return twin

    def release(self, name: str, *, forget: bool = False) -> None:
        """Records that a name has let go of its database, which another one may be waiting for."""
        identities = self.identities
        identity = identities.of.get(name)
        identities.release(name)
        if forget:
            identities.note(name, None)
            self.miss(name)
        if identity is not None and (first := identities.first(identity)) not in {None, name}:
            self._doubt(str(first))

    async def _earlier_answers(self, name: str) -> None:
        for each, (since_s, answered) in list(self._expected.items()):
            if self.identities.precedes(each, name):
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(since_s + _EARLIER_S - time.monotonic()):
                        await answered.wait()
