"""A backlog of many versions of each entity, drained with `latest_only` and without it.

The exit code is 1 if an entity has cost more than 1.1 requests with the rule, or the drain was not twice as fast.
"""

import argparse
import json
import sys
import time

from benchmarks.counter import arrived
from benchmarks.jobs import NAME, PAYLOAD
from benchmarks.rig import Rig
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres

_INSERT = b"""
INSERT INTO outbox.job (destination, topic, entity_key, payload)
SELECT 'bench', 'price', entity, %s::json
  FROM generate_series(1, %s) version, generate_series(1, %s) entity
 ORDER BY version, entity
"""
# The newest job of each entity is delivered last.
_NEWEST_LEFT = "SELECT count(*) FROM outbox.job WHERE id > %s AND status <> 'done'"


def drain(rig: Rig, entities: int, versions: int, **rule: object) -> dict[str, float]:
    """Returns the requests and the seconds from the start of a replica until every entity's last state has arrived."""
    with rig.connect() as connection, rig.receiver(0) as url:
        rig.empty(connection)
        connection.execute(_INSERT, (PAYLOAD, versions, entities))
        connection.execute("VACUUM (ANALYZE) outbox.job")
        (last_id,) = rig.row(connection, "SELECT max(id) FROM outbox.job")
        with rig.replica({NAME: {"url": url, **rule}}):
            began_s = time.monotonic()
            while rig.row(connection, _NEWEST_LEFT, last_id - entities) != (0,):
                time.sleep(0.2)
            return {"seconds": round(time.monotonic() - began_s, 1), "requests": arrived(url)[0]}


def main() -> int:
    """Prints both drains as one line of JSON. Returns the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--entities", type=int, default=1_000)
    parser.add_argument("--versions", type=int, default=1_000)
    arguments = parser.parse_args()
    size = arguments.entities, arguments.versions
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres:
        rig = Rig(sandbox, postgres)
        latest = drain(rig, *size, latest_only=["price"])
        print(f"with latest_only: {latest}", file=sys.stderr)
        every = drain(rig, *size)
    print(json.dumps({**vars(arguments), "latest_only": latest, "every_version": every}))
    return 0 if latest["requests"] <= 1.1 * arguments.entities and 2 * latest["seconds"] <= every["seconds"] else 1


if __name__ == "__main__":
    sys.exit(main())
