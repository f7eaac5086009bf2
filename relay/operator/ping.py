"""Sends one signed test delivery, without a job, through the relay's own HTTP client, and explains the result."""

import json
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.database.store.rows import as_jsonb
from relay.errors import ConfigError
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.operator import direct
from relay.operator.configured import shown_url
from relay.operator.registry import no_such_destination
from relay.rules.advice import advice
from relay.rules.redact import credentials, redacted
from relay.rules.request import headers

TOPIC = "relay.ping"


@dataclass(frozen=True, slots=True)
class Pinged:
    """The result of a test delivery.

    `status` is None without an answer; `error_class` and `detail` are None if the receiver accepted the delivery.
    `advice` says what the result means, and `response` is the start of the answer's body.
    """

    destination: str
    delivered: bool
    status: int | None
    duration_s: float
    advice: str
    response: str
    error_class: str | None = None
    detail: str | None = None


@dataclass(frozen=True, slots=True)
class PingRequest:
    """The POST request of a test delivery, without credentials."""

    destination: str
    url: str
    headers: Mapping[str, str]
    body: str

    @property
    def text(self) -> str:
        """The request as HTTP writes it."""
        head = [f"POST {self.url}", *(f"{name}: {value}" for name, value in self.headers.items())]
        return "\n".join([*head, "", self.body])


def request(destinations: Iterable[Destination], name: str, database: str = "") -> PingRequest:
    """Returns what `ping` would send."""
    destination, job = _find(destinations, name), _job(name, database)
    sent = headers(job, destination, int(time.time()))
    shown = {header: redacted(value.encode(), credentials(destination)).decode() for header, value in sent}
    if destination.oauth2 is not None:
        shown["Authorization"] = "Bearer [withheld]"
    return PingRequest(name, shown_url(destination), shown, job.body.decode())


async def ping(destinations: Iterable[Destination], name: str, database: str = "") -> Pinged:
    """Sends one test delivery to the destination `name`, even if it is paused.

    `database` is the name of the database from which it appears to come, if there are several. Raises ConfigError if
    the destination is not among `destinations`.
    """
    sent = await direct.send(_find(destinations, name), _job(name, database))
    return Pinged(
        name,
        delivered=sent.delivered,
        status=sent.status,
        duration_s=sent.duration_s,
        advice=advice(sent.result, sent.outcome),
        response=sent.response,
        error_class=sent.error_class,
        detail=sent.detail,
    )


async def record(database: Database, pinged: Pinged, *, actor: str, why: str | None) -> None:
    """Writes the test delivery to the audit log."""
    detail = {"delivered": pinged.delivered, **({"why": why} if why else {})}
    operation = {"verb": "ping", "job_id": None, "destination": pinged.destination, "detail": as_jsonb(detail)}
    await database.transact(("operation", {"actor": actor, **operation}))


def _find(destinations: Iterable[Destination], name: str) -> Destination:
    by_name = {each.name: each for each in destinations}
    if name not in by_name:
        raise ConfigError(no_such_destination(name, by_name.keys()))
    return by_name[name]


def _job(destination: str, database: str) -> Job:
    return direct.unstored_job(destination, TOPIC, json.dumps({"type": TOPIC, "destination": destination}), database)
