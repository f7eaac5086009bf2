"""Publishes and reads the replicas' configured and kept topics (outbox.replica_topics)."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from relay.database.connection.pool import Transaction
from relay.database.statements import Statement, as_jsonb
from relay.model.destination import Destination
from relay.model.endpoints import ALL_ENDPOINTS
from relay.operator.destinations.rollout.fingerprint import compute_delivery_fingerprint

#: Topics by destination name. `ALL_ENDPOINTS` stands for the endpoint topic catalog.
Topics = Mapping[str, Sequence[str]]


def collect_topics(destinations: Iterable[Destination], endpoint_topics: Iterable[str]) -> Topics:
    """Returns the topics of a configuration."""
    return {**{each.name: list(each.topics) for each in destinations}, ALL_ENDPOINTS: list(endpoint_topics)}


@dataclass(frozen=True, slots=True)
class Publication:
    """What a replica publishes about its configuration."""

    topics: Topics
    fingerprint: str


async def build_publication(destinations: Sequence[Destination], endpoint_topics: Iterable[str]) -> Publication:
    """Returns the publication of a configuration. The hashing runs in a thread."""
    topics = collect_topics(destinations, endpoint_topics)
    return Publication(topics, await asyncio.to_thread(compute_delivery_fingerprint, destinations))


def publish_statement(replica: str, publication: Publication, *, for_s: float = 0.0) -> Statement:
    """Returns the statement that publishes topics. They count while the replica sends heartbeats, or for `for_s`."""
    columns = {"topics": as_jsonb(publication.topics), "fingerprint": publication.fingerprint}
    return "topics_publish", {"name": replica, "for_s": for_s, **columns}


async def read_other_topics(
    transaction: Transaction, replica: str, *, include_silent: bool = False, is_starting: bool = False
) -> Topics:
    """Returns the combined topics of the other running replicas; see topics_of_others.sql."""
    options = {"include_silent": include_silent, "is_starting": is_starting}
    rows = await transaction.fetch("topics_of_others", {"name": replica, "catalog": ALL_ENDPOINTS, **options})
    return {row.destination: row.topics for row in rows}


async def read_kept_topics(transaction: Transaction) -> Topics:
    """Returns the topics whose removal any replica has postponed."""
    return {row.destination: row.topics for row in await transaction.fetch("kept_topics", {})}


async def save_kept_topics(transaction: Transaction, replica: str, kept: Topics) -> None:
    """Replaces the kept topics of the destinations in `kept`. Other destinations are not changed."""
    remaining = {name: topics for name, topics in kept.items() if topics}
    await transaction.fetch("kept_topics_save", {"name": replica, "destinations": [*kept], "kept": as_jsonb(remaining)})
