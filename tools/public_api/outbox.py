"""An installation with jobs in every state, so that every JSON key of the commands and API has a value."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from aiohttp import web

from tests.support.command import run_relay
from tests.support.installation import Installation
from tests.support.ports import free_port
from tests.support.queries import Connection, rows
from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import eventually
from tools.public_api.sql import TRACE, insert

TOKENS = {"admin": "the-token-of-an-administrator", "viewer": "the-token-of-a-mere-viewer"}
WAKE_TOKEN = "the-token-that-only-wakes"

_LATER = {"run_at": "2999-01-01"}
# The jobs of one destination, as name: (expected status, column values). If the payload is a number, the receiver
# returns that number as its HTTP status.
_JOBS: dict[str, tuple[str, dict[str, object]]] = {
    "done": ("done", {"entity_key": "1", "idempotency_key": "key-1", "headers": '{"X-Tenant": "7"}', **TRACE}),
    "binary": ("done", {"payload": None, "body": b"\xff", "content_type": "application/octet-stream"}),
    "to_erase": ("done", {}),
    "dead": ("dead", {"entity_key": "2", "idempotency_key": "key-1", "payload": "422", "max_attempts": 3, **TRACE}),
    "blocked": ("blocked", {"entity_key": "2"}),
    "to_redrive": ("dead", {"payload": "422"}),
    "to_discard": ("dead", {"payload": "422"}),
    "retrying": ("pending", {"payload": "500"}),
    "scheduled": ("pending", _LATER),
    "to_cancel": ("pending", {"entity_key": "3", **_LATER}),
    "running": ("running", {"entity_key": "4", "payload": '"hang"'}),
    "unrouted": ("unrouted", {"destination": None, "topic": "unwanted"}),
    "held": ("pending", {"destination": "search"}),
    "orphaned": ("pending", {"destination": "gone", **_LATER}),
}
_TIMERS = """
SELECT outbox.schedule('order.paid', name, now() + '1 d', '{}', entity_key => name, tenant => 'a',
                       destination => 'mail')
  FROM unnest(ARRAY['listed', 'to_cancel']) AS name
"""
_UNSETTLED = "SELECT id, status, attempts FROM outbox.job WHERE id = %s AND (status <> %s OR claims < %s)"
#: The jobs that together have a value in every key of a job's details.
DETAIL_JOBS = ("done", "binary", "dead", "blocked", "retrying", "running", "scheduled")


@dataclass
class Outbox:
    """The scenario's database, configuration and receiver.

    CLI commands change the jobs of the destination `billing`, and API requests change the jobs of `mail`. The
    destination `search` returns a long Retry-After, and `ops` receives the relay's own events.
    """

    installation: Installation
    connection: Connection
    receiver: Receiver
    folder: Path
    port: int = field(default_factory=free_port)
    #: The ids of the jobs, by destination and name.
    jobs: dict[str, dict[str, int]] = field(default_factory=dict)
    #: Setting this event lets the receiver respond to the requests of the running jobs.
    release: asyncio.Event = field(default_factory=asyncio.Event)

    def configure(self, last: str = "search") -> None:
        """Writes the configuration, with the destinations billing, mail, ops and `last`."""
        topics = {"billing": ["order.*"], "mail": ["user.*"], "ops": ["relay.*"], last: ["order.paid"]}
        destinations = {name: {"url": self.receiver.url(f"/{name}"), "topics": each} for name, each in topics.items()}
        destinations[last]["requests"] = {"*": {"method": "PUT", "also_delivered": [404]}, "relay.ping": {}}
        destinations[last]["requests"]["*"] |= {"body": {"topic": "{topic}"}, "content_type": "application/json"}
        self.installation.configure(
            destinations,
            # The long deadline keeps the running jobs from timing out, even on a slow machine.
            defaults={
                "deadline_s": 600,
                "permanent_statuses": [422],
                "retry": {"base_s": 3600},
                "blocked_after_s": 0.1,
            },
            replica={"lease_s": 1000, "drain_s": 700, "termination_grace_s": 800},
            # An attempt forwards the producer's tracestate only if its span is a child of the producer's span.
            tracing={"attempts": "child"},
            retention={"sweep_s": 0.2},
            web={"port": self.port, "admin_token": {"env": "ADMIN"}, "viewer_token": {"env": "VIEWER"}},
        )
        self.installation.environment |= {role.upper(): token for role, token in TOKENS.items()}
        self.installation.environment |= {"RELAY_WEB_WAKE_TOKEN": WAKE_TOKEN}

    async def relay(self, *arguments: str, **variables: str) -> tuple[int, str, str]:
        """Runs a command; returns its exit code, standard output and standard error."""
        return await run_relay(arguments, self.installation.environment | variables, self.folder)

    async def fill(self) -> None:
        """Inserts the jobs and the timers."""
        self.receiver.responder = self._respond
        for destination in ("billing", "mail"):
            self.jobs[destination] = {name: await self.insert(destination, row) for name, (_, row) in _JOBS.items()}
        await self.connection.execute(_TIMERS)

    async def insert(self, destination: str, columns: Mapping[str, object]) -> int:
        """Inserts one job, and returns its id."""
        row = {"destination": destination, "topic": "order.paid", "payload": "{}", **columns}
        return await insert(self.connection, row)

    async def settled(self) -> None:
        """Waits until every job has its expected status, and the retrying and held jobs have been attempted."""
        for jobs in self.jobs.values():
            for name, (status, _) in _JOBS.items():
                await self.wait_for(_UNSETTLED, jobs[name], status, int(name in {"retrying", "held"}))

    async def wait_for(self, query: str, *parameters: object) -> None:
        """Waits until `query` returns no rows. On timeout, raises AssertionError with the remaining rows."""

        async def nothing_left() -> bool:
            return not await rows(self.connection, query, *parameters)

        try:
            await eventually(nothing_left)
        except TimeoutError:
            raise AssertionError(f"waited in vain for {await rows(self.connection, query, *parameters)}") from None

    async def _respond(self, arrival: Arrival) -> web.Response:
        if arrival.body == b'"hang"':
            await self.release.wait()
        if arrival.path == "/search":
            return web.Response(status=429, headers={"Retry-After": "3600"})
        return web.Response(status=int(arrival.body) if arrival.body.isdigit() else 200, text="thanks")
