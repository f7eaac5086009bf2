"""Checks that tenant events reach exactly the right endpoints. `oracle.check` checks their ordering and delivery."""

import base64
import hmac
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import NamedTuple

from psycopg import AsyncConnection

from tests.stress.chaos.oracle import RunResult
from tests.stress.chaos.responder import ReceivedRequest
from tests.stress.chaos.tenants import CATALOG, endpoint_secret

_ENDPOINTS = b"""
SELECT name, path, tenant, NOT EXISTS (SELECT FROM outbox.endpoint e WHERE e.name = c.name) FROM chaos.endpoint c
"""
_COPIES = b"""
SELECT idempotency_key, destination, discard_reason
  FROM outbox.job
 WHERE destination ^@ 'ep.' OR discard_reason IN ('endpoint deleted', 'no subscriber')
"""


class Endpoint(NamedTuple):
    """An endpoint that a tenant added. Its requests have `path` as their `ReceivedRequest.destination`."""

    name: str
    path: str
    tenant: str
    deleted: bool


class EndpointSnapshot(NamedTuple):
    """The state of an endpoint at the time of an event's INSERT."""

    name: str
    state: str
    topics: Sequence[str]
    revision: int


class Event(NamedTuple):
    """A committed event, and the endpoints of its tenant at that time."""

    tenant: str
    topic: str
    endpoints: Sequence[EndpointSnapshot]

    def wanted_by(self) -> dict[str, EndpointSnapshot]:
        """Returns the endpoints that must receive the event, by name."""
        return {
            each.name: each
            for each in self.endpoints
            if self.topic in CATALOG
            and each.state != "disabled"
            and any(fnmatchcase(self.topic, pattern) for pattern in each.topics)
        }


class EndpointJob(NamedTuple):
    """A job for an endpoint, or a job that was discarded because no endpoint subscribed to it."""

    key: str
    destination: str | None
    discard_reason: str | None = None


@dataclass(frozen=True)
class Record:
    """The final state of the database. `events` is keyed by idempotency key."""

    endpoints: Sequence[Endpoint]
    events: Mapping[str, Event]
    copies: Sequence[EndpointJob]
    changes: int


async def read(connection: AsyncConnection) -> Record:
    """Reads the tables of tenants.sql, and the jobs."""
    endpoints, events, copies, [[changes]] = [
        await (await connection.execute(query)).fetchall()
        for query in (_ENDPOINTS, b"TABLE chaos.event", _COPIES, b"SELECT count(*) FROM chaos.endpoint_change")
    ]
    return Record(
        [Endpoint(*row) for row in endpoints],
        {key: Event(tenant, topic, [EndpointSnapshot(*each) for each in seen]) for key, tenant, topic, seen in events},
        [EndpointJob(*row) for row in copies],
        changes,
    )


def check(record: Record, arrivals: Sequence[ReceivedRequest], result: RunResult) -> None:
    """Adds lost, leaked and stale endpoint deliveries to `result`."""
    theirs = [each for each in arrivals if each.is_endpoint]
    result.endpoint_changes = record.changes
    result.endpoint_deliveries = len({each.sequence for each in theirs if each.status == 204})
    result.endpoint_deleted = sum(each.discard_reason == "endpoint deleted" for each in record.copies)
    for figure, message in (*_of_requests(record, theirs), *_of_copies(record)):
        setattr(result, figure, getattr(result, figure) + 1)
        result.faults.append(message)


def _of_requests(record: Record, arrivals: Sequence[ReceivedRequest]) -> Iterator[tuple[str, str]]:
    by_path = {each.path: each for each in record.endpoints}
    for arrival in arrivals:
        endpoint, event = by_path.get(arrival.destination), record.events.get(arrival.key)
        what = f"{arrival.key} arrived at {arrival.destination}"
        if endpoint is None or event is None or endpoint.tenant != event.tenant:
            yield "leaked", f"{what}, and is no event of its tenant"
        elif (seen := event.wanted_by().get(endpoint.name)) is None:
            yield "leaked", f"{what}, which did not subscribe to {event.topic}"
        elif not _is_signed(arrival):
            yield "leaked", f"{what} without the signature of its secret"
        elif arrival.revision < seen.revision:
            yield "stale", f"{what} at a URL that was replaced before its INSERT"


def _of_copies(record: Record) -> Iterator[tuple[str, str]]:
    wanted = Counter((key, name) for key, event in record.events.items() for name in event.wanted_by())
    made = Counter((each.key, each.destination) for each in record.copies if each.discard_reason != "no subscriber")
    for key, name in wanted - made:
        yield "lost", f"{key} has no job for {name}"
    for key, name in made - wanted:
        yield "leaked", f"{key} has a job too many for {name}"
    deleted = {each.name for each in record.endpoints if each.deleted}
    for key, name, reason in record.copies:
        if reason == "no subscriber":
            if key not in record.events or record.events[key].topic not in CATALOG:
                yield "lost", f"{key} is no event of the catalogue, and was discarded for lack of a subscriber"
        elif reason is not None and (reason != "endpoint deleted" or name not in deleted):
            yield "lost", f"the job of {key} for {name} was wrongly discarded as {reason}"


def _is_signed(arrival: ReceivedRequest) -> bool:
    key = base64.b64decode(endpoint_secret(arrival.destination, arrival.database).removeprefix("whsec_"))
    content = f"{arrival.key}.{arrival.headers.get('webhook-timestamp')}.".encode() + arrival.body
    signature = base64.b64encode(hmac.digest(key, content, "sha256")).decode()
    return arrival.headers.get("webhook-signature") == f"v1,{signature}"
