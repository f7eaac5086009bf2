"""A deployment that declares captures. The relay's own login does not own the tables."""

import json

import pytest
from psycopg.conninfo import make_conninfo

from tests.integration.cli.running import SECRETS, Relay
from tests.support.schema.captured import Shop

RESET = """
TRUNCATE outbox.destination, outbox.sync_state, outbox.capture_record;
DO $$ BEGIN
    IF to_regrole('capture_relay') IS NULL THEN
        CREATE ROLE capture_relay LOGIN IN ROLE outbox_relay;
    END IF;
END $$
"""
LIVE_REPLICA = """
INSERT INTO outbox.replica (name, version, started_at, joined_at, destinations) VALUES ('a', '1', now(), now(), '{}')
"""
SEARCH = {"url": "https://search.example/", "topics": ["orders.*", "sales.*"], "signed": False}


class Deployment:
    """Runs `relay` as a member of outbox_relay, with the owner's login in `database.capture_dsn`."""

    def __init__(self, run_relay: Relay, file, shop: Shop) -> None:
        shop.admin.execute(RESET)
        self._run_relay, self.file, self.shop = run_relay, file, shop
        self.variables = SECRETS | {
            "RELAY_CONFIG": str(file),
            "RELAY_DATABASE_DSN": make_conninfo(shop.dsn, user="capture_relay"),
            "RELAY_DATABASE_CAPTURE_DSN": make_conninfo(shop.dsn, user="capture_owner", password="hunter2"),
        }
        self.declare({})

    def declare(self, captures: dict) -> None:
        self.file.write_text(json.dumps({"destinations": {"search": SEARCH}, "captures": captures}))

    async def run(self, *arguments: str, **variables: str):
        return await self._run_relay(*arguments, **self.variables | variables)

    async def sync(self, captures: dict, *options: str, **variables: str):
        self.declare(captures)
        return await self.run("sync", *options, **variables)

    async def problems(self) -> list[tuple[str, str]]:
        lines = (await self.run("check", "--json")).lines
        return [(it["level"], it["sentence"]) for it in lines if it["subject"] == "captures" and it["level"] != "ok"]

    def sent(self) -> list[set[str]]:
        """Inserts a row, and returns the columns of each event that reaches the subscriber."""
        self.shop.owner.execute("INSERT INTO orders VALUES ((SELECT count(*) FROM orders), 'new', 5, 'acme')")
        return [set(each.payload["row"]) for each in self.shop.events() if each.destination == "search"]


@pytest.fixture
def deployment(run_relay: Relay, configured, shop: Shop) -> Deployment:
    return Deployment(run_relay, configured, shop)
