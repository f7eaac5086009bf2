"""Inserts a job for a destination, and waits until a replica has delivered it: a part of `helm test`."""

import sys
import time

import psycopg

from relay.config import load

[destination] = sys.argv[1:]
INSERT = "INSERT INTO outbox.job (destination, topic, payload) VALUES (%s, 'relay.ping', '{}') RETURNING id"
STATUS = "SELECT status, attempts FROM outbox.job WHERE id = %s"

with psycopg.connect(load().database.current_dsn(), autocommit=True) as database:
    [(job,)] = database.execute(INSERT, [destination]).fetchall()
    for _ in range(60):
        # With `retention.done_s: 0`, a delivered job is deleted at once.
        [(status, attempts)] = database.execute(STATUS, [job]).fetchall() or [("done", 1)]
        if status in {"done", "dead"}:
            break
        time.sleep(1)

if status != "done":
    sys.exit(f"job {job} for {destination} is {status} after {attempts} attempts; see: relay job show {job}")
sys.stdout.write(f"job {job} was delivered to {destination}\n")
