"""Helpers that create configuration mismatches between replicas without waiting for heartbeats or a rollout."""

import time

from relay.rules.diagnosis.fingerprints import ROLLOUT_S

_DISAGREEING = """
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations, fingerprints)
SELECT n.name, '0.1.0', now(), now(), '{}',
       jsonb_build_object(%s::text, jsonb_build_object('url', n.name, 'secrets', '[]'::jsonb, 'since', 0))
  FROM unnest('{here,there}'::text[]) AS n (name)
"""


async def publish_fingerprints(*fleets, ago_s=ROLLOUT_S + 60):
    """Runs heartbeats until each fleet has published a destination's fingerprints, backdated by `ago_s` seconds."""
    for _ in range(5):
        for each in fleets:
            await each.heartbeat({}, idle=False)
            await each.update_fingerprints(time.time() - ago_s)


async def add_mismatched_replicas(connection, destination):
    """Adds the replicas `here` and `there`, with a long-standing mismatch in the destination's URL."""
    await connection.execute(_DISAGREEING, (destination,))
