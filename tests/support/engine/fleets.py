"""Replicas that compare their destinations, without waiting for beats or for the end of a rollout."""

import time

from relay.rules.diagnosis.fingerprints import ROLLOUT_S

_DISAGREEING = """
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations, fingerprints)
SELECT n.name, '0.1.0', now(), now(), '{}',
       jsonb_build_object(%s::text, jsonb_build_object('url', n.name, 'secrets', '[]'::jsonb, 'since', 0))
  FROM unnest('{here,there}'::text[]) AS n (name)
"""


async def publish_fingerprints(*fleets, ago_s=ROLLOUT_S + 60):
    """Beats until the fleets have published all fingerprints of one destination, as if that was `ago_s` ago."""
    for _ in range(5):
        for each in fleets:
            await each.heartbeat({}, idle=False)
            await each.update_fingerprints(time.time() - ago_s)


async def add_mismatched_replicas(connection, destination):
    """Adds the replicas `here` and `there`, which have long had different URLs for the destination."""
    await connection.execute(_DISAGREEING, (destination,))
