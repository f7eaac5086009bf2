"""Reads and writes the stored subscriptions. `relay.rules.matching.subscriptions` decides how they change."""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from relay.database.row import Row
from relay.database.statements import Statement, as_jsonb
from relay.model.subscription import Subscription

#: The query whose result `parse_subscriptions` takes.
SUBSCRIPTIONS: Statement = ("subscriptions", {})


class StoredSubscription(NamedTuple):
    """A row of subscriptions.sql."""

    subscription: Subscription
    on_dead: str
    generation: int
    retired: bool
    url_hash: str | None
    is_synced: bool
    is_backfilling: bool


def parse_subscriptions(rows: Iterable[Row]) -> dict[str, StoredSubscription]:
    """Returns the subscriptions by destination. `ALL_ENDPOINTS` stands for the endpoint topic catalog."""
    return {
        row.name: row.into(
            StoredSubscription,
            subscription=Subscription(tuple(row.topics), frozenset(row.removed), frozenset(row.omitted)),
        )
        for row in rows
    }


def register_statement(rows: Sequence[tuple[str, Sequence[str], str]], *, generation: int, actor: str) -> Statement:
    """Returns the statement that registers destinations, each given as its name, topics and `on_dead`."""
    columns = {
        "names": [name for name, _, _ in rows],
        "topics": [as_jsonb(list(topics)) for _, topics, _ in rows],
        "on_dead": [on_dead for _, _, on_dead in rows],
    }
    return "register", {**columns, "generation": generation, "actor": actor}


def sync_state_statement(subscriptions: Mapping[str, Subscription], url_hashes: Mapping[str, str | None]) -> Statement:
    """Returns the statement that records the removed and omitted topics of these subscriptions."""
    states = [
        {
            "name": name,
            "removed": sorted(each.removed),
            "omitted": sorted(each.omitted),
            "url_hash": url_hashes.get(name),
        }
        for name, each in subscriptions.items()
    ]
    return "sync_state_write", {"states": as_jsonb(states)}
