"""A test receiver that uses the `outbox_receiver` library with `drop_older`."""

import json
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from aiohttp import web

import outbox_receiver as outbox
from tests.support.queries import Connection
from tests.support.receiver import Arrival


@dataclass
class Inbox:
    """Verifies and deduplicates webhook requests. Use its `respond` method as the responder of a `Receiver`.

    `applied` maps each entity key to the `n` fields of the payloads that were processed. `refusal` returns the HTTP
    status with which to reject an event, or None to process the event.
    """

    connection: Connection
    secrets: Sequence[str]
    first_database: str | None = None
    refusal: Callable[[outbox.Event], int | None] = lambda _: None
    applied: defaultdict[str | None, list[int]] = field(default_factory=lambda: defaultdict(list))

    async def respond(self, arrival: Arrival) -> web.StreamResponse:
        event = outbox.verify(arrival.headers, arrival.body, self.secrets)
        if status := self.refusal(event):
            return web.Response(status=status)
        statement = outbox.psycopg(event, drop_older=True, first_database=self.first_database)
        if await (await self.connection.execute(*statement)).fetchone():
            self.applied[event.entity_key].append(json.loads(event.body)["n"])
        return web.Response(status=204)
