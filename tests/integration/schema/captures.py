"""Helpers that collect the problems and warnings reported for a captured table."""

import psycopg

from relay.captures.listing import list_captures
from relay.database.connection.pool import Database

SWAP = """
CREATE TABLE fresh (LIKE orders INCLUDING ALL); INSERT INTO fresh TABLE orders;
ALTER TABLE orders RENAME TO retired; ALTER TABLE fresh RENAME TO orders
"""


async def problems(dsn: str) -> dict[str, str]:
    async with Database(dsn, name="test") as database:
        listed = await list_captures(database)
    return {p.kind: p.sentence for each in listed.captures for p in each.problems if p.kind != "no_subscriber"}


def warnings(session: psycopg.Connection, statement: str) -> list[str]:
    messages = []
    session.add_notice_handler(lambda notice: messages.append(notice.message_primary))
    session.execute(statement)
    return messages
