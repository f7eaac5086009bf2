"""Decides when a replica lets go of a database that is awake."""

import asyncio
import math
import time

from relay.rules.visits import Activity
from relay.runtime.outbox.outbox import Outbox
from relay.runtime.places import Places
from relay.runtime.sleep.visitor import Visitor

#: Work that is due within this many seconds counts as due, since falling asleep and waking would take as long.
SOON_S = 1.0
_CHECK_S = 0.1


async def stay(
    name: str, outbox: Outbox, visitor: Visitor, places: Places, *, asked: asyncio.Event, activity: Activity
) -> None:
    """Returns when the database has had no work for long enough, or its turn is over.

    `asked` is set by a wake request, which counts as work. Raises the error of a database that cannot be asked.
    """
    activity.note(time.monotonic())
    while True:
        await asyncio.sleep(_CHECK_S)
        now_s = time.monotonic()
        if places.is_over(name, respite_s=_respite_s(outbox)):
            break
        activity.note(now_s if asked.is_set() or outbox.has_jobs else outbox.tally.settled_s)
        asked.clear()
        if not (activity.has_ended(now_s, wanted=places.wanted) and outbox.is_tidy):
            continue
        found = await visitor.look(outbox.database)
        if found.is_due(SOON_S if places.wanted else max(SOON_S, activity.sleep_after_s)):
            activity.note(time.monotonic())
            outbox.look_for_work()
        elif not (asked.is_set() or outbox.has_jobs) and activity.has_ended(now_s, wanted=places.wanted):
            break
    places.leave_soon(name)


def _respite_s(outbox: Outbox) -> float:
    """An outcome that cannot be written now would be lost with the outbox, and its job be sent twice."""
    if outbox.has_fault and outbox.has_jobs:
        return math.inf
    # A forgotten transaction may hold its lock for hours, which must not keep the other databases waiting.
    return outbox.pipeline.store.lease_s if outbox.pipeline.settler.is_held_up else 0.0
