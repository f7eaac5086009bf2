"""A destination with all three discard rules (expiry, `latest_only`, `filter`), its jobs, and invariant checks."""

import json
import random
from collections.abc import Sequence
from pathlib import Path

from psycopg import AsyncConnection

NAME = "rules"
MAX_AGE_S = 8
#: wrongly_unsent.sql hard-codes these settings, so that it shares no code with the relay.
SETTINGS = {"latest_only": ["state"], "filter": {"path": "$.wanted", "eq": True}}

_ENQUEUE = b"SELECT outbox.enqueue_ordered(%s, %s, %s::json, expires_at => now() + %s::float8 * interval '1 s')"
_ENTITIES = [f"state-{n}" for n in range(6)]
# Finds each entity's latest `state` job that passes the filter but was discarded by a rule other than expiry.
_LAST_STATES_SKIPPED = b"""
SELECT id
  FROM (SELECT DISTINCT ON (entity_key) id, discard_reason
          FROM outbox.job
         WHERE destination = 'rules' AND topic = 'state' AND entity_key IS NOT NULL AND payload ->> 'wanted' = 'true'
         ORDER BY entity_key, outbox.position_of(job) DESC) last
 WHERE discard_reason <> 'expired'
"""
_NEVER_TO_BE_SENT = b"""
SELECT outbox.position_of(job)
  FROM outbox.job
 WHERE (payload ->> 'wanted' = 'false' OR expires_at <= created_at) AND revived IS NULL
"""


async def insert(connection: AsyncConnection, rng: random.Random) -> None:
    """Inserts a few random jobs with the same entity key, or none. Some are expired, and some expire within seconds."""
    entity = rng.choice([*_ENTITIES, None])
    for _ in range(rng.choice((1, 1, 2, 5))):
        payload = json.dumps({"wanted": rng.random() < 0.8, "poison": rng.random() < 0.01})
        expires_in_s = rng.choice((None, None, None, None, -1.0, 0.2, 3.0))
        await connection.execute(
            _ENQUEUE, (rng.choice(("state", "state", "state", "note")), entity, payload, expires_in_s)
        )


async def wrongly_unsent(connection: AsyncConnection, ruled: Sequence[str], max_age_s: float) -> list[tuple[str, str]]:
    """Returns a (destination, message) pair for each job that was discarded by a rule that does not apply to it."""
    statement = Path(__file__).with_name("wrongly_unsent.sql").read_bytes()
    found = await connection.execute(statement, {"ruled": list(ruled), "max_age_s": max_age_s})
    return [(name, f"job {id_} of {name} was wrongly discarded as {why}") for id_, name, why in await found.fetchall()]


async def find_skipped_last_states(connection: AsyncConnection) -> list[int]:
    """Returns the ids of jobs that were superseded or filtered although they carry an entity's latest state."""
    return [id_ for (id_,) in await (await connection.execute(_LAST_STATES_SKIPPED)).fetchall()]


async def find_unsendable(connection: AsyncConnection) -> set[int]:
    """Returns the jobs that the filter rejects, or that had expired when they were inserted."""
    return {id_ for (id_,) in await (await connection.execute(_NEVER_TO_BE_SENT)).fetchall()}
