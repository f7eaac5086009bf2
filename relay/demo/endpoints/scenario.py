"""One run of the demo with tenants, from the first migration to the summary."""

import asyncio
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, field

import psycopg

from relay.demo.endpoints import portal
from relay.demo.endpoints import view as drawing
from relay.demo.endpoints.customers import serve_receivers
from relay.demo.endpoints.report import CATALOG, CUSTOMERS, OUTAGE_CUSTOMER, Counters, Summary
from relay.demo.endpoints.shop import Shop
from relay.demo.fleet import Fleet, new_secret, secret_variable
from relay.demo.view import View
from relay.local.postgres import Postgres
from relay.local.sandbox import Sandbox
from relay.text.counts import pluralize

KEY_VARIABLE = "DEMO_ENDPOINT_KEY"
GRACE_S = 60.0
ROUND_S = 0.05
# The shares of the time before, during and after the outage.
BEFORE, DURING, AFTER = 0.25, 0.4, 0.35


@dataclass
class TenantsDemo:
    """The demo's three parts: before, during and after the outage.

    Each part begins when the one before it has had its effect, so a slow machine only makes the demo longer.
    """

    sandbox: Sandbox
    postgres: Postgres
    view: View
    seconds: int
    tally: Counters = field(default_factory=Counters)
    start_s: float = 0.0

    async def run(self) -> Summary:
        """Runs the demo and returns its summary."""
        dsn = self.postgres.create_database("demo")
        variables = {KEY_VARIABLE: secrets.token_hex(32)}
        fleet = Fleet(self.sandbox, dsn, **variables)
        signing_secrets = {customer: new_secret() for customer in CUSTOMERS}
        await fleet.start_receiver(configuration)
        fleet.run_command("migrate")
        fleet.run_command("sync")
        async with (
            serve_receivers(signing_secrets, self.tally) as url,
            await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection,
            portal.serve_demo_portal(self.sandbox.path / "relay.yaml", variables, OUTAGE_CUSTOMER) as link,
        ):
            await fleet.start_replicas(connection, "replica-1", "replica-2")
            shop = Shop(connection, self.tally)
            await shop.set_up(url, signing_secrets)
            self.view.note(f"{pluralize(len(CUSTOMERS), 'customer')} have an endpoint, each with its own secret")
            # A live table would redraw the link, which could then not be selected.
            print(
                f"customer portal for {OUTAGE_CUSTOMER}, available until the demo ends (use --seconds 600 for more "
                f"time):\n{link}",
                flush=True,
            )
            await self._play(fleet, shop)
            await fleet.stop_replicas()
        return self.tally.summary()

    async def _play(self, fleet: Fleet, shop: Shop) -> None:
        tally, self.start_s = self.tally, time.monotonic()
        await self._trade(fleet, shop, BEFORE)
        tally.outage = True
        self.view.note(f"{OUTAGE_CUSTOMER}'s receiver is down")
        await self._trade(fleet, shop, DURING)
        await self._wait(fleet, lambda: tally.rejected.total() > 0 and tally.backlog().keys() == {OUTAGE_CUSTOMER})
        tally.end_outage()
        self.view.note(
            f"{OUTAGE_CUSTOMER} is back; {pluralize(tally.caught_up, 'job')} queued for it, {tally.held_up} for others"
        )
        await self._trade(fleet, shop, AFTER)
        await self._wait(fleet, lambda: not tally.waiting)

    async def _trade(self, fleet: Fleet, shop: Shop, share: float) -> None:
        due_s = time.monotonic()
        for _ in range(round(share * self.seconds / ROUND_S)):
            await shop.change_orders()
            self._show(fleet)
            due_s += ROUND_S
            await asyncio.sleep(due_s - time.monotonic())

    async def _wait(self, fleet: Fleet, done: Callable[[], bool]) -> None:
        give_up = time.monotonic() + GRACE_S
        while not done() and time.monotonic() < give_up:
            await asyncio.sleep(ROUND_S)
            self._show(fleet)

    def _show(self, fleet: Fleet) -> None:
        fleet.check_running()
        self.view.draw(time.monotonic() - self.start_s, drawing.headline(self.tally), drawing.table(self.tally))


def configuration(dsn: str, receiver: str) -> dict[str, object]:
    """Returns a configuration in which retries and probes take a second. The shop's own receiver gets every job."""
    return {
        "database": {"dsn": dsn},
        "destinations": {
            "audit": {"url": f"{receiver}/audit", "topics": ["*"], "secrets": [{"env": secret_variable("audit")}]}
        },
        "defaults": {"retry": {"base_s": 0.2, "cap_s": 1}},
        "endpoints": {
            "keys": [{"env": KEY_VARIABLE}],
            "topics": {
                name: {"description": f"An order was {name.removeprefix('order.')}.", "example": {"order_id": 42}}
                for name in CATALOG
            },
            "egress": ["127.0.0.1/32"],
            "insecure_http": True,
            "retry": {"max_attempts": 1000, "base_s": 0.2, "cap_s": 1},
            "probe_cap_s": 1,
        },
    }
