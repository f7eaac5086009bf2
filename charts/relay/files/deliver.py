"""Inserts a job for a destination, and waits until a replica has delivered it: a part of `helm test`."""

import asyncio
import sys
import time

import psycopg

from relay.config import load

[destination, *chosen] = sys.argv[1:]
INSERT = "INSERT INTO outbox.job (destination, topic, payload) VALUES (%s, 'relay.ping', '{}') RETURNING id"
STATUS = "SELECT status, attempts FROM outbox.job WHERE id = %s"

settings = load()
section = settings.database
# The image of a release before 1.1.0 has neither this section nor that module.
if hasattr(settings, "databases") and settings.databases.is_present:
    from relay.operator.databases import Directory

    directory = Directory(lambda: settings)
    asyncio.run(directory.refresh())
    [name, *_] = [*chosen, *directory.members, ""]
    if name not in directory.members:
        sys.exit(
            "; ".join([f"no database has the name {name!r}" if name else "there is no database", *directory.faults])
        )
    section = directory.members[name]

place = f" of {section.name}" if getattr(section, "name", "") else ""
with psycopg.connect(section.current_dsn(), autocommit=True) as database:
    [(job,)] = database.execute(INSERT, [destination]).fetchall()
    for _ in range(60):
        # With `retention.done_s: 0`, a delivered job is deleted at once.
        [(status, attempts)] = database.execute(STATUS, [job]).fetchall() or [("done", 1)]
        if status in {"done", "dead"}:
            break
        time.sleep(1)

if status != "done":
    command = f"relay job show {job}" + (f" --database {section.name}" if place else "")
    sys.exit(f"job {job}{place} for {destination} is {status} after {attempts} attempts; see: {command}")
sys.stdout.write(f"job {job}{place} was delivered to {destination}\n")
