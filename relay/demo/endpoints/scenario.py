"""Runs the scenario of `relay demo --tenants`, from the migration to the summary."""

import asyncio
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, field

import psycopg

from relay.demo.endpoints import catalog, portal
from relay.demo.endpoints import view as tenants_view
from relay.demo.endpoints.customers import serve_receivers
from relay.demo.endpoints.report import CUSTOMERS, OUTAGE_CUSTOMER, RESEND_CUSTOMER, Counters, Summary
from relay.demo.endpoints.shop import Shop
from relay.demo.fleet import Fleet, new_secret, secret_variable
from relay.demo.view import View
from relay.local.postgres import Postgres
from relay.local.sandbox import Sandbox
from relay.text.counts import pluralize

KEY_VARIABLE = "DEMO_ENDPOINT_KEY"
GRACE_S = 60.0
ROUND_S = 0.05
# The fractions of the demo's duration spent before, during and after the outage.
BEFORE, DURING, AFTER = 0.25, 0.4, 0.35
UNFINISHED = "SELECT FROM outbox.job WHERE destination = %s AND finished_at IS NULL LIMIT 1"


@dataclass
class TenantsDemo:
    """Runs the demo in three phases: before, during and after one customer's outage. It ends with a resend.

    The outage lasts until its effects are observed, so a slow machine only makes the demo take longer.
    """

    sandbox: Sandbox
    postgres: Postgres
    view: View
    seconds: int
    counters: Counters = field(default_factory=Counters)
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
            serve_receivers(signing_secrets, self.counters) as url,
            await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection,
            portal.serve_demo_portal(self.sandbox.path / "relay.yaml", variables, OUTAGE_CUSTOMER) as link,
        ):
            await fleet.start_replicas(connection, "replica-1", "replica-2")
            shop = Shop(connection, self.counters)
            await shop.set_up(url, signing_secrets)
            self.view.note(f"{pluralize(len(CUSTOMERS), 'customer')} have an endpoint, each with its own secret")
            # Print the link outside the live table, whose redraws would make it impossible to select.
            print(
                f"customer portal for {OUTAGE_CUSTOMER}, available until the demo ends (use --seconds 600 for more "
                f"time):\n{link}",
                flush=True,
            )
            await self._run_phases(fleet, shop)
            await self._resend(fleet, dsn, shop.endpoints[RESEND_CUSTOMER])
            await fleet.stop_replicas()
        return self.counters.summary()

    async def _run_phases(self, fleet: Fleet, shop: Shop) -> None:
        counters, self.start_s = self.counters, time.monotonic()
        await self._produce(fleet, shop, BEFORE)
        counters.outage = True
        self.view.note(f"{OUTAGE_CUSTOMER}'s receiver is down")
        await self._produce(fleet, shop, DURING)
        await self._wait_until(
            fleet, lambda: counters.rejected.total() > 0 and counters.backlog().keys() == {OUTAGE_CUSTOMER}
        )
        counters.end_outage()
        self.view.note(
            f"{OUTAGE_CUSTOMER} is back; {pluralize(counters.caught_up, 'job')} queued for it, "
            f"{counters.held_up} for others"
        )
        await self._produce(fleet, shop, AFTER)
        await self._wait_until(fleet, lambda: not counters.waiting)

    async def _resend(self, fleet: Fleet, dsn: str, endpoint: str) -> None:
        # The receiver sees a request before its outcome is recorded, and only recorded deliveries are resent.
        with psycopg.connect(dsn, autocommit=True) as connection:
            await self._wait_until(fleet, lambda: not connection.execute(UNFINISHED, [endpoint]).rowcount)
        self.counters.lose_data(RESEND_CUSTOMER)
        self.view.note(f"{RESEND_CUSTOMER} lost its data; resending with `relay endpoint resend --delivered`")
        # Use a thread, because the customers' receiver runs in this event loop.
        await asyncio.to_thread(fleet.run_command, "endpoint", "resend", endpoint, "--delivered", "--since", "7d")
        await self._wait_until(fleet, lambda: not self.counters.awaiting_resend)

    async def _produce(self, fleet: Fleet, shop: Shop, fraction: float) -> None:
        due_s = time.monotonic()
        for _ in range(round(fraction * self.seconds / ROUND_S)):
            await shop.change_orders()
            self._show(fleet)
            due_s += ROUND_S
            await asyncio.sleep(due_s - time.monotonic())

    async def _wait_until(self, fleet: Fleet, condition: Callable[[], bool]) -> None:
        deadline_s = time.monotonic() + GRACE_S
        while not condition() and time.monotonic() < deadline_s:
            await asyncio.sleep(ROUND_S)
            self._show(fleet)

    def _show(self, fleet: Fleet) -> None:
        fleet.check_running()
        self.view.draw(
            time.monotonic() - self.start_s, tenants_view.headline(self.counters), tenants_view.table(self.counters)
        )


def configuration(dsn: str, receiver: str) -> dict[str, object]:
    """Returns a configuration that caps retry and probe delays at 1 s. The `audit` destination receives every job."""
    return {
        "database": {"dsn": dsn},
        "destinations": {
            "audit": {"url": f"{receiver}/audit", "topics": ["*"], "secrets": [{"env": secret_variable("audit")}]}
        },
        "defaults": {"retry": {"base_s": 0.2, "cap_s": 1}},
        "endpoints": {
            "keys": [{"env": KEY_VARIABLE}],
            "topics": catalog.TOPICS,
            "egress": ["127.0.0.1/32"],
            "insecure_http": True,
            "retry": {"max_attempts": 1000, "base_s": 0.2, "cap_s": 1},
            "probe_cap_s": 1,
            "resends_per_hour": 1_000_000,
        },
    }
