"""Checks the requests that each customer received against the jobs that the shop committed for that customer."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field

from relay.demo.report import Latency, percentile

CUSTOMERS = ("acme", "globex", "initech", "umbrella")
#: The customer whose receiver has an outage.
OUTAGE_CUSTOMER = "initech"
#: The customer who loses their data at the end, and has their events resent.
RESEND_CUSTOMER = "acme"
CATALOG = ("order.created", "order.paid", "order.shipped")
#: The topic of internal jobs. They have a tenant, but no customer may receive them: the topic is not in the catalog.
INTERNAL_TOPIC = "order.scored"
#: Headers that must never be sent to a customer, because they expose the shop's internal data.
PRIVATE_HEADERS = frozenset({"relay-sequence", "relay-tenant", "traceparent"})


@dataclass(frozen=True, slots=True)
class Event:
    """One job for a customer. `version` numbers the jobs of each order from 1. `committed_s` is a Unix time."""

    tenant: str
    order: int
    version: int
    committed_s: float


@dataclass(frozen=True, slots=True)
class Summary:
    """The result of the tenants demo.

    Request counts: `leaked` requests contained another customer's job, an internal topic or a private header.
    `unverified` requests were not signed with the customer's own secret. `inversions` arrived out of order. `refused`
    requests were rejected during the outage.

    `caught_up` is the number of jobs that were queued for the failing customer when its outage ended, and `held_up` is
    the same number for all other customers. The latencies exclude the failing customer.

    `resent` is the number of jobs that arrived again for the customer who lost their data, and `not_resent` is the
    number that did not.
    """

    customers: int
    committed: int
    delivered: int
    lost: int
    leaked: int
    unverified: int
    inversions: int
    duplicates: int
    refused: int
    held_up: int
    caught_up: int
    latency_ms: Latency
    latency_ms_in_outage: Latency
    resent: int
    not_resent: int

    @property
    def passed(self) -> bool:
        """Whether all guarantees held, and the outage actually rejected requests and delayed jobs."""
        violations = self.lost + self.leaked + self.unverified + self.inversions + self.held_up + self.not_resent
        return violations == 0 and self.refused > 0 and self.caught_up > 0

    def as_json(self) -> dict[str, object]:
        """Returns the fields by name, for `json.dumps`."""
        return {**asdict(self), "kept": self.passed}


@dataclass(slots=True)
class Counters:
    """Counts jobs and requests. `waiting` contains the jobs that have not been accepted yet, by idempotency key."""

    events: dict[str, Event] = field(default_factory=dict)
    waiting: dict[str, Event] = field(default_factory=dict)
    awaiting_resend: dict[str, Event] = field(default_factory=dict)
    delivered: Counter[str] = field(default_factory=Counter)
    rejected: Counter[str] = field(default_factory=Counter)
    outage: bool = False
    leaked: int = 0
    unverified: int = 0
    inversions: int = 0
    duplicates: int = 0
    held_up: int = 0
    caught_up: int = 0
    resent: int = 0
    _versions: Counter[tuple[str, int]] = field(default_factory=Counter)
    _latencies_ms: dict[bool, list[float]] = field(default_factory=lambda: {False: [], True: []})

    def record_commit(self, key: str, event: Event) -> None:
        """Records a committed job, which its customer is expected to receive."""
        self.events[key] = self.waiting[key] = event

    def record_request(self, customer: str, headers: Mapping[str, str], *, verified: bool, now_s: float) -> bool:
        """Records a request and returns whether the customer accepts it. Header names must be lowercase."""
        key = headers.get("idempotency-key", "")
        event = self.events.get(key)
        self.unverified += not verified
        if event is None or event.tenant != customer or PRIVATE_HEADERS & headers.keys():
            self.leaked += 1
        elif self.outage and customer == OUTAGE_CUSTOMER:
            self.rejected[customer] += 1
            return False
        elif headers.get("relay-redrive") == "true" and key in self.awaiting_resend:
            del self.awaiting_resend[key]
            self.resent += 1
            self._check_order(event)
        elif self.waiting.pop(key, None) is None:
            self.duplicates += 1
        else:
            self._accept(event, now_s)
        return True

    def _accept(self, event: Event, now_s: float) -> None:
        self.delivered[event.tenant] += 1
        self._check_order(event)
        if event.tenant != OUTAGE_CUSTOMER:
            self._latencies_ms[self.outage].append((now_s - event.committed_s) * 1000)

    def _check_order(self, event: Event) -> None:
        self.inversions += event.version != self._versions[event.tenant, event.order] + 1
        self._versions[event.tenant, event.order] = event.version

    def lose_data(self, customer: str) -> None:
        """Makes a customer forget all of their jobs, which must then arrive again in their original order."""
        self.awaiting_resend = {key: event for key, event in self.events.items() if event.tenant == customer}
        for event in self.awaiting_resend.values():
            self._versions[customer, event.order] = 0

    def backlog(self) -> Counter[str]:
        """Returns the number of waiting jobs of each customer."""
        return Counter(event.tenant for event in self.waiting.values())

    def end_outage(self) -> None:
        """Ends the outage, and records how many jobs are queued for the failing customer and for the others."""
        self.outage = False
        self.caught_up = self.backlog()[OUTAGE_CUSTOMER]
        self.held_up = len(self.waiting) - self.caught_up

    def summary(self) -> Summary:
        normal, in_outage = (sorted(self._latencies_ms[outage]) for outage in (False, True))
        return Summary(
            customers=len(CUSTOMERS),
            committed=len(self.events),
            delivered=self.delivered.total(),
            lost=len(self.waiting),
            leaked=self.leaked,
            unverified=self.unverified,
            inversions=self.inversions,
            duplicates=self.duplicates,
            refused=self.rejected.total(),
            held_up=self.held_up,
            caught_up=self.caught_up,
            latency_ms=Latency(percentile(normal, 0.50), percentile(normal, 0.99)),
            latency_ms_in_outage=Latency(percentile(in_outage, 0.50), percentile(in_outage, 0.99)),
            resent=self.resent,
            not_resent=len(self.awaiting_resend),
        )
