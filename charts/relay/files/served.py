"""Names each registered destination that the release does not serve: a hook after install, upgrade and rollback.

A finding does not fail the hook. Replicas may only be slow to start, and Helm leaves a release whose rollback hook has
failed in `pending-rollback`, where it refuses every upgrade.
"""

import sys
import time

import psycopg

from relay.config import load

[namespace, deployment, wait_s] = sys.argv[1:]
KUBECTL = f"kubectl --namespace {namespace}"
SERVED = """
SELECT d.name,
       EXISTS (SELECT FROM outbox.replica r WHERE r.seen_at > now() - interval '15 s' AND d.name = ANY (r.destinations))
  FROM outbox.destination d
 WHERE d.retired_at IS NULL
 ORDER BY d.name
"""

settings = load()
deadline = time.monotonic() + int(wait_s)
try:
    # The image of the first release has no `current_dsn`.
    dsn = getattr(settings.database, "current_dsn", settings.database.dsn.text)()
    with psycopg.connect(dsn, autocommit=True, prepare_threshold=None, connect_timeout=10) as database:
        while True:
            served = dict(database.execute(SERVED).fetchall())
            awaited = [name for name in served if name in settings.destinations and not served[name]]
            if not awaited or time.monotonic() >= deadline:
                break
            time.sleep(0.5)
except psycopg.Error as error:
    command = f"{KUBECTL} exec deploy/{deployment} -- relay check"
    sys.stdout.write(f"WARNING: the destinations could not be checked ({type(error).__name__}). Run: {command}\n")
    sys.exit()

lines = [
    f"WARNING: {name} is registered, but no running replica has it yet, so its jobs wait. "
    f"To see why: {KUBECTL} describe deploy/{deployment}; {KUBECTL} get pods"
    for name in awaited
]
# A replica that has one of these may be an old one that is about to stop, so it does not count.
lines += [
    f"WARNING: {name} is registered, but this revision does not have it. Unless another release serves it, its jobs "
    f"wait. Add it to `destinations`, or stop routing to it when the rollout has ended: "
    f"{KUBECTL} exec deploy/{deployment} -- relay sync --retire {name}"
    for name in served
    if name not in settings.destinations
]
sys.stdout.write("\n".join(lines or ["every registered destination is served"]) + "\n")
