"""The recording receiver: answers by a seeded rule, and remembers every arrival with its times."""

import asyncio
import hashlib
import random
import re
import select
import ssl
import time
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from aiohttp import web

from tests.stress.chaos.capacity import Capacity
from tests.stress.chaos.incidents import HANGS, INCIDENTS, STEADY, STEADY_ENDPOINT, Incident
from tests.stress.chaos.marks import mark

# A poisoned job fails this often for each destination: its whole budget, and no more after a redrive.
POISON_FAILS = 6
# Recorded for an answer that comes after the sender's deadline, whatever it says: to the sender it is a failure.
LATE = 299
#: The setting `requests` of a destination that is shaped, and the body that it makes.
REQUESTS = {"*": {"method": "PUT", "path": "/documents", "body": {"id": "{sequence}", "data": "{$}"}}}
_SHAPED = re.compile(rb'{"id":"(\d+)","data":(.*)}', re.DOTALL)
_SIGNED = ("webhook-timestamp", "webhook-signature")


@dataclass
class Arrival:
    """One request as the receiver saw it; times are monotonic seconds, `status` None while it is unanswered.

    `closed_s` is when it was answered, or before that its sender went: gave it up, or was killed. An endpoint's
    path also has the `revision` of its URL. `database` is the one that an endpoint's URL names, or else the header
    `relay_database`.
    """

    destination: str
    sequence: int
    entity_key: str | None
    key: str
    body: bytes
    replica: str
    redrive: bool
    attempt: int
    began_s: float
    ended_s: float | None = None
    status: int | None = None
    closed_s: float | None = None
    revision: int = 0
    headers: Mapping[str, str] = field(default_factory=dict)
    database: str = ""
    relay_database: str | None = None

    @property
    def is_endpoint(self) -> bool:
        """Whether it came to an endpoint, and not to a configured destination."""
        return self.destination.startswith("endpoint-")

    def was_open_at(self, at_s: float) -> bool:
        """Whether its sender still waited for the answer at a time after it began."""
        return self.closed_s is None or self.closed_s > at_s


def success_of(database: str) -> int:
    """The status that is sent for a recorded 204. It differs between databases, since a done job stores it."""
    return 210 + int(database.removeprefix("db")) % 80 if database else 204


def _close_given_up(handled: Mapping[asyncio.Transport | None, Arrival]) -> None:
    """Asks the kernel which of these requests have lost their sender.

    The event loop takes more turns to report a closed connection than a new request, above all over TLS. So after a
    stall of a few milliseconds, it reports the two in the wrong order.
    """
    for transport, arrival in handled.items():
        if arrival.closed_s is None and _is_closed(transport):
            arrival.closed_s = time.monotonic()


def _is_closed(transport: asyncio.Transport | None) -> bool:
    if transport is None or transport.is_closing() or (descriptor := transport.get_extra_info("socket").fileno()) < 0:
        return True
    ends = select.poll()
    ends.register(descriptor, select.POLLRDHUP)
    return bool(ends.poll(0))


class Receiver:
    """Serves one path for each destination on 127.0.0.1.

    Some answers come only after `hang_s`, and with `slow_s` a good share after anything up to that. The destinations of
    canaries accept everything, unless they are `broken`. Those that are `shaped` must send `REQUESTS`.
    """

    def __init__(self, seed: int, hang_s: float, slow_s: float = 0.0, shaped: Collection[str] = ()) -> None:
        self.arrivals: list[Arrival] = []
        self.port = 0
        self.calm = False
        #: For a destination: its incident, and the only database that it concerns.
        self.broken: dict[str, tuple[Incident, str | None]] = {}
        self._shaped = shaped
        self._seed = seed
        self._hang_s = hang_s
        self._slow_s = slow_s
        at_once = random.Random(f"{seed} capacity").random() < 0.5
        self._capacities = {name: Capacity(it.per_s, at_once=at_once) for name, it in INCIDENTS.items() if it.per_s}
        self._answering: set[asyncio.Task[None]] = set()
        self._seen: Counter[tuple[str, int]] = Counter()
        # The requests of each destination that are being handled, by their connection.
        self._handled: dict[str, dict[asyncio.Transport | None, Arrival]] = defaultdict(dict)

    async def start(self, tls: ssl.SSLContext | None = None) -> web.AppRunner:
        """Listens; the caller cleans the runner up."""
        application = web.Application()
        for path in ("/{destination}", "/{destination}/{revision}", "/{destination}/{revision}/{further}"):
            application.router.add_route("*", path, self._answer)
        runner = web.AppRunner(application, access_log=None, handler_cancellation=True)
        await runner.setup()
        site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls)
        await site.start()
        self.port = runner.addresses[0][1]
        return runner

    async def _answer(self, request: web.Request) -> web.Response:
        body, transport = await request.read(), request.transport
        handled = self._handled[request.match_info["destination"]]
        _close_given_up(handled)
        handled[transport] = arrival = Arrival(
            destination=request.match_info["destination"],
            sequence=int(request.headers["Relay-Sequence"]),
            attempt=int(request.headers["Relay-Attempt"]),
            entity_key=request.headers.get("Relay-Entity-Key"),
            key=request.headers["Idempotency-Key"],
            body=self._payload(request, body),
            replica=request.headers["X-Replica"].partition("=")[0],
            redrive="Relay-Redrive" in request.headers,
            began_s=time.monotonic(),
            revision=int(request.match_info.get("revision", 0)),
            headers={name: request.headers[name] for name in _SIGNED if name in request.headers},
            database=request.query.get("database", request.headers.get("Relay-Database", "")),
            relay_database=request.headers.get("Relay-Database"),
        )
        self.began(arrival)
        job = (arrival.database + arrival.destination, arrival.sequence)
        self._seen[job] += 1
        incident, database = self.broken.get(arrival.destination, (None, None))
        if incident is not None and database in {None, arrival.database}:
            status, delay_s = self._during(incident, request.headers.get("Relay-Topic", ""))
        else:
            status, delay_s = self._rule(arrival, self._seen[job])
        answering = asyncio.create_task(self._accept(arrival, status, delay_s))
        self._answering.add(answering)
        answering.add_done_callback(self._answering.discard)
        try:
            # Whoever receives goes on with what it does, also when the sender has gone.
            await asyncio.shield(answering)
        finally:
            handled.pop(transport, None)
            arrival.closed_s = arrival.closed_s or time.monotonic()
        if status == 204:
            return web.Response(status=success_of(arrival.database))
        return web.Response(status=status, text=mark(arrival.database), headers=incident and incident.headers)

    def _during(self, incident: Incident, topic: str) -> tuple[int, float]:
        """The status and the delay of an answer during an incident."""
        if capacity := self._capacities.get(incident.name):
            return (204, capacity.answer_s) if capacity.takes(time.monotonic()) else (incident.answer, 0.0)
        if incident.spares(topic):
            return 204, 0.0
        return (LATE, self._hang_s) if incident.answer == HANGS else (incident.answer, 0.0)

    def _payload(self, request: web.Request, body: bytes) -> bytes:
        """Takes the payload out of the body. A request of the wrong form gets one that no job has."""
        form = request.method, request.match_info.get("further")
        if request.match_info["destination"] not in self._shaped:
            return body if form == ("POST", None) else b"misshapen"
        found = _SHAPED.fullmatch(body)
        fits = found and form == ("PUT", "documents") and found[1].decode() == request.headers["Relay-Sequence"]
        return found[2] if fits else b"misshapen"

    async def _accept(self, arrival: Arrival, status: int, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        arrival.ended_s, arrival.status = time.monotonic(), status
        self.ended(arrival)

    def unsettled(self, database: str, since_s: float) -> set[int]:
        """The jobs of a database whose requests are open, or were closed after `since_s`."""
        ours = (a for a in self.arrivals if a.database == database)
        return {a.sequence for a in ours if a.was_open_at(since_s)}

    def began(self, arrival: Arrival) -> None:
        """Takes note of a request that has arrived."""
        self.arrivals.append(arrival)

    def ended(self, arrival: Arrival) -> None:
        """Takes note of a request that is answered."""

    def _rule(self, arrival: Arrival, time_seen: int) -> tuple[int, float]:
        if self.calm or arrival.destination in {STEADY, STEADY_ENDPOINT, *INCIDENTS}:
            return 204, 0.0
        if b'"poison": true' in arrival.body and time_seen <= POISON_FAILS:
            return 500, 0.0
        if b'"slow": true' in arrival.body and time_seen == 1:
            return 204, self._slow_s
        # Seeded by what is delivered, so that the same seed gives the same receiver whatever the timing.
        text = f"{self._seed} {arrival.database}{arrival.destination} {arrival.sequence} {time_seen}"
        dice = random.Random(hashlib.sha256(text.encode()).digest())
        roll = dice.random()
        if roll < 0.06:
            return 500, 0.0
        if roll < 0.08:
            return LATE, self._hang_s
        slow = self._slow_s > 0 and roll < 0.20
        return 204, dice.uniform(0.0, self._slow_s) if slow else dice.choice((0.0, 0.0, 0.0, 0.002, 0.01, 0.1))
