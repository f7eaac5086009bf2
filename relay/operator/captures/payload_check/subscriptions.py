"""Determines which of a captured table's events a destination receives, and which requests they can cause."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby

from relay.captures.explanation import snapshot_command
from relay.model.destination import Destination, RequestTemplate
from relay.model.filter import JsonPath, Junction, Predicate
from relay.operator.captures.payload_check.evaluation import can_match
from relay.operator.captures.payload_check.payloads import CapturedTable, Payload, derive_payloads
from relay.rules.matching.topics import matching_patterns
from relay.rules.requests.method_and_path import DEFAULT_TEMPLATE, find_template


@dataclass(frozen=True, slots=True)
class Request:
    """A request that the jobs of one topic cause if their payload matches `condition`.

    `key` names the request's settings in the configuration, such as `requests.pages.*.otherwise`.
    """

    key: str
    template: RequestTemplate
    payload: Payload
    condition: Predicate

    @property
    def is_delete(self) -> bool:
        """Whether the request uses the DELETE method."""
        return self.template.method == "DELETE"

    def is_possible_without(self, path: JsonPath) -> bool:
        """Whether a job can cause this request although its payload lacks `path`."""
        return can_match(self.condition, self.payload, without=path)


@dataclass(frozen=True, slots=True)
class Subscription:
    """A destination's subscription to a captured table. `payloads` has one item per subscribed topic."""

    destination: Destination
    table: CapturedTable
    payloads: Sequence[Payload]

    @property
    def is_explicit(self) -> bool:
        """Whether the destination's `topics` names the table, rather than matching it with a pattern such as `*`."""
        return any(is_table_pattern(pattern, self.table) for pattern in self.destination.topics)

    @property
    def resync_advice(self) -> str:
        """The advice that follows the correction of a mistake that has made the receiver miss changes."""
        return f"if the mistake was deployed, then run `{snapshot_command(self.table.name, self.destination.name)}`"

    def entry(self, payload: Payload) -> RequestTemplate:
        """Returns the entry of `requests` that handles the payload's topic."""
        return find_template(self.destination.requests, payload.topic)

    def filter_for(self, payload: Payload) -> Junction:
        """Returns the condition under which a job is sent. An empty payload bypasses the destination's filter."""
        applies = self.destination.filter if payload.root else None
        return Junction("all", (applies.predicate,) if applies else ())

    def sent_payloads(self) -> list[Payload]:
        """Returns the payloads of the topics that the destination's filter does not discard entirely."""
        return [payload for payload in self.payloads if can_match(self.filter_for(payload), payload)]

    def payloads_handled_by(self, entry: RequestTemplate) -> list[Payload]:
        """Returns the payloads of the topics that can pass the filter and then use this entry of `requests`."""
        return [payload for payload in self.sent_payloads() if self.entry(payload) is entry]

    def requests(self) -> Iterator[Request]:
        """Yields the requests that the table's jobs can cause."""
        for payload in self.payloads:
            entry = self.entry(payload)
            when = (entry.when.predicate,) if entry.when else ()
            # The second condition belongs to `otherwise`, which only an entry with `when` has.
            conditions = (Junction("all", when), Junction("not", when))
            for (key, template), branch in zip(entry.branches.items(), conditions, strict=False):
                condition = Junction("all", (self.filter_for(payload), branch))
                if can_match(condition, payload):
                    name = "requests (the default POST)" if entry is DEFAULT_TEMPLATE else f"requests.{key}"
                    yield Request(name, template, payload, condition)


class PayloadIndex:
    """The payloads of the captured tables, indexed by topic pattern, so that no destination examines every table."""

    def __init__(self, tables: Sequence[CapturedTable]) -> None:
        self._payloads = [payload for table in tables for payload in derive_payloads(table)]
        self._by_pattern = defaultdict[str, list[int]](list)
        for index, payload in enumerate(self._payloads):
            for pattern in matching_patterns(payload.topic):
                self._by_pattern[pattern].append(index)

    def find_subscriptions(self, destination: Destination) -> list[Subscription]:
        """Returns a subscription for each table that has a topic to which the destination subscribes."""
        indexes = sorted({index for pattern in destination.topics for index in self._by_pattern.get(pattern, ())})
        by_table = groupby((self._payloads[index] for index in indexes), lambda payload: payload.table)
        return [Subscription(destination, table, list(payloads)) for table, payloads in by_table]


def has_other_topics(destination: Destination, subscriptions: Sequence[Subscription]) -> bool:
    """Whether the destination may also receive jobs that do not come from a capture."""
    return any(
        not any(is_table_pattern(pattern, each.table) for each in subscriptions) for pattern in destination.topics
    )


def is_table_pattern(pattern: str, table: CapturedTable) -> bool:
    """Whether a topic pattern is one of the table's topics, or the wildcard for all three."""
    return pattern in (*table.topics, f"{table.capture.topic}.*")
