"""Inserts a job for a destination, and waits until a replica has delivered it: a part of `helm test`."""

import argparse
import asyncio
import http.client
import sys
import time

import psycopg

from relay.config import load

parser = argparse.ArgumentParser()
parser.add_argument("destination")
parser.add_argument("chosen", nargs="*")
parser.add_argument("--wake", metavar="HOST:PORT")
arguments = parser.parse_args()
destination, chosen = arguments.destination, arguments.chosen
INSERT = "INSERT INTO outbox.job (destination, topic, payload) VALUES (%s, 'relay.ping', '{}') RETURNING id"
STATUS = "SELECT status, attempts FROM outbox.job WHERE id = %s"


def wake():
    """Sends a wake request. A network policy may forbid it, so a failure only means that the job waits for a visit."""
    connection = http.client.HTTPConnection(arguments.wake, timeout=5)
    headers = {"Authorization": f"Bearer {settings.web.wake_token.text()}"}
    try:
        connection.request("POST", f"/wake/{section.name}".rstrip("/"), headers=headers)
        answer = connection.getresponse().status
    except (OSError, http.client.HTTPException) as error:
        answer = type(error).__name__
    if answer != http.client.ACCEPTED:
        sys.stdout.write(f"the wake request to {arguments.wake} failed ({answer}); waiting for the next visit\n")
        sys.stdout.flush()


settings = load()
section, connect = settings.database, psycopg.connect
# The image of a release before 1.2.0 has neither this key nor that module.
if getattr(section, "identity", None):
    from relay.database.connection.identity import connect_blocking as connect
# The image of a release before 1.1.0 has neither this section nor that module.
if hasattr(settings, "databases") and settings.databases.is_present:
    try:
        from relay.databases.directory import Directory
    except ModuleNotFoundError:  # an image before 1.8.0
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
wait_s = 60 + (int(section.visit_s) if getattr(section, "sleeps", False) else 0)
with connect(section.current_dsn(), autocommit=True, prepare_threshold=None) as database:
    with database.transaction():
        # Strict mode would reject this job, because no change accompanies it.
        database.execute("SET LOCAL outbox.skip_strict_mode = on")
        [(job,)] = database.execute(INSERT, [destination]).fetchall()
    if arguments.wake:
        wake()
    for _ in range(wait_s):
        # With `retention.done_s: 0`, a delivered job is deleted at once.
        [(status, attempts)] = database.execute(STATUS, [job]).fetchall() or [("done", 1)]
        if status in {"done", "dead"}:
            break
        time.sleep(1)

if status != "done":
    command = f"relay job show {job}" + (f" --database {section.name}" if place else "")
    sys.exit(f"job {job}{place} for {destination} is {status} after {attempts} attempts; see: {command}")
sys.stdout.write(f"job {job}{place} was delivered to {destination}\n")
