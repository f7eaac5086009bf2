"""Writes to the database when each destination last had a plain success, and when one that was a web page.

Only the two times together show that successes have turned into pages. No replica can tell that alone: another may have
had the last plain success, and a run of `--until-idle` starts without any memory.
"""

import math
import time

from relay.cooperative import iter_batches
from relay.database.clock import DatabaseClock
from relay.database.connection.pool import Transaction
from relay.database.statements import as_jsonb
from relay.telemetry.counters import Counters


async def write_successes(transaction: Transaction, tally: Counters, clock: DatabaseClock) -> None:
    """Writes the times in `tally` that have changed since the last call. Those of endpoints are not kept."""
    changed: dict[tuple[str, str], float] = {}
    async for some in iter_batches(tally.by_destination.items()):
        for name, counts in some:
            for kind, at_s in (("plain", counts.last_plain_success_s), ("page", counts.last_web_page_s)):
                if at_s > tally.written_successes.get((name, kind), -math.inf):
                    changed[name, kind] = at_s
    if changed:
        zero_s = clock.epoch_s() - time.monotonic()
        rows = [{"name": name, "kind": kind, "epoch_s": zero_s + at_s} for (name, kind), at_s in changed.items()]
        await transaction.fetch("successes_write", {"rows": as_jsonb(rows)})
        tally.written_successes |= changed
