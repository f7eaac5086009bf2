"""Fixtures and helpers that prepare the example shop database for the `relay capture` tests."""

import pytest
from psycopg.conninfo import make_conninfo

from tests.integration.cli.running import SECRETS, Relay
from tests.support.schema.captured import Shop

OWNER = ("--user", "capture_owner")
RESET = """
TRUNCATE outbox.destination, outbox.snapshot, outbox.topic;
INSERT INTO outbox.destination (name, topics) VALUES ('search', '{*}'), ('billing', '{order.paid}');
DO $$ BEGIN
    EXECUTE format('ALTER ROLE capture_owner IN DATABASE %I SET search_path = app', current_database());
    IF to_regrole('capture_reader') IS NULL THEN
        CREATE ROLE capture_reader LOGIN IN ROLE outbox_reader;
    END IF;
END $$
"""


@pytest.fixture
def run(run_relay: Relay, configured, shop: Shop) -> Relay:
    """Runs `relay` on the shop database, where the destination `search` subscribes to every topic."""
    shop.admin.execute(RESET)

    async def run(*arguments, user=None):
        dsn = make_conninfo(shop.dsn, user=user)
        return await run_relay(*arguments, RELAY_DATABASE_DSN=dsn, RELAY_CONFIG=str(configured), **SECRETS)

    return run


SNAPSHOT = ("capture", "snapshot", "orders", *OWNER)
DELIVER = "UPDATE outbox.job SET status = 'done', holds_lane = false, claims = 1, finished_at = now()"


def fill(shop: Shop, rows: int) -> None:
    shop.owner.execute("INSERT INTO orders (status) SELECT 'old' FROM generate_series(1, %s)", (rows,))
    shop.owner.execute("SELECT outbox.capture('orders')")
