"""Discard rules (expiry, `latest_only` and filters) for interleaving tests, applied with the relay's own code."""

import json
import random
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from psycopg import AsyncConnection

from relay.database.connection.pool import Database
from relay.discards.store import DiscardStore, LaneRead
from relay.model.delivery import Settlement
from relay.model.destination import Destination
from relay.model.discard import DiscardedJob
from relay.rules.matching.discard import check_expiry, check_filter, may_be_superseded
from relay.rules.matching.filter_syntax import parse_filter
from tests.support.history.rules import SETTINGS

MAX_AGE_S = 86_400
# A job is either already expired when inserted or valid for at least an hour, so that histories are reproducible.
_INSERT = b"""
INSERT INTO outbox.job (destination, entity_key, priority, topic, payload, expires_at, created_at)
VALUES (%s, %s, %s, %s, %s::json, now() + %s::integer * interval '1 h', now() - %s::integer * interval '1 d')
"""


def with_rules(destination: Destination) -> Destination:
    """Returns a copy of the destination with the discard rules that the oracle expects."""
    latest_only, payload_filter = tuple(SETTINGS["latest_only"]), parse_filter(SETTINGS["filter"])
    return replace(destination, max_age_s=MAX_AGE_S, latest_only=latest_only, filter=payload_filter)


async def insert(connection: AsyncConnection, place: tuple[str, str, int], rng: random.Random) -> None:
    """Inserts one or two random jobs. `place` is their (destination, entity key, priority)."""
    for _ in range(rng.choice([1, 2])):
        topic, payload = rng.choice(["state"] * 4 + ["note"]), json.dumps({"wanted": rng.random() < 0.85})
        hours, days_old = rng.choice([None] * 7 + [-1, 1, 2]), rng.choice([0] * 15 + [2])
        await connection.execute(_INSERT, (*place, topic, payload, hours, days_old))


class Rules:
    """Applies the rules of a destination on one connection, and counts the discarded jobs by reason."""

    def __init__(self, database: Database, destination: Destination, tally: Counter[str]) -> None:
        self._discards = DiscardStore(database, on_discarded=self._count)
        self._destination = destination
        self._tally = tally

    def _count(self, jobs: Sequence[DiscardedJob]) -> None:
        self._tally.update(job.discard_reason for job in jobs)

    async def applied(self, outcome: Settlement) -> Settlement:
        """Returns a discard settlement if a rule applies to the claimed job, and otherwise the original outcome."""
        job, destination = outcome.job, self._destination
        discard = check_expiry(job, destination, time.monotonic()) or check_filter(job, destination)
        if discard is None and may_be_superseded(job, destination):
            [(discard, _)] = await self._discards.look_ahead(
                destination, [LaneRead(job, job.position + 1)], batch_size=100
            )
        return (
            Settlement(job, "discarded", counts_as_attempt=False, chain=outcome.chain, discard=discard)
            if discard
            else outcome
        )

    async def sweep(self, width: int) -> None:
        """Applies the rules to the waiting jobs, `width` of them at a time."""
        await self._discards.check_expiry(batch_size=100)
        async for _ in self._discards.scan(self._destination, batch_size=width):
            pass
