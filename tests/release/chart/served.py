"""Prepares a database with registered destinations and a replica that serves a chosen subset of them."""

import psycopg

REPLICA = """
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations)
VALUES ('r1', '0', now(), now(), %s)
"""


def prepare(dsn, *, registered, served):
    with psycopg.connect(dsn) as connection:
        connection.execute("INSERT INTO outbox.destination (name) SELECT unnest(%s::text[])", [registered])
        connection.execute("INSERT INTO outbox.destination (name, retired_at) VALUES ('retired', now())")
        connection.execute(REPLICA, [served])
