"""Finds topics of a captured table that the wrong entry of `requests` handles, which usually affects deletes."""

from collections.abc import Iterator, Sequence

from relay.model.destination import RequestTemplate
from relay.operator.captures.payload_check.payloads import CapturedTable, Payload
from relay.operator.captures.payload_check.subscriptions import Subscription
from relay.rules.matching.topics import matches
from relay.rules.requests.body_syntax import required_fields
from relay.text.counts import join_names


def check_entries(subscription: Subscription, tables: Sequence[CapturedTable]) -> list[str]:
    """Returns the warnings about the entries that handle the table's topics. `tables` lists all captured tables."""
    # A misspelled entry is also the reason why another entry handles the deletes, so report only the misspelling.
    return [*_check_unused_entries(subscription, tables)] or [*_check_delete_entry(subscription)]


def _check_unused_entries(subscription: Subscription, tables: Sequence[CapturedTable]) -> Iterator[str]:
    destination, table = subscription.destination, subscription.table
    captured = [topic for each in tables for topic in each.topics]
    # If every topic of the table has its own entry, an extra entry is meant for other jobs and is not a typo.
    without_entry = [payload for payload in subscription.payloads if subscription.entry(payload).topic != payload.topic]
    for pattern in sorted(entry.topic for entry in destination.requests):
        is_used = pattern in destination.topics or any(matches([pattern], topic) for topic in captured)
        if without_entry and pattern.startswith(f"{table.capture.topic}.") and not is_used:
            sent = join_names([f"{each.topic} as {subscription.entry(each).method}" for each in without_entry])
            yield (
                f"requests.{pattern} matches no topic of the captured table {table.name}, so the relay sends {sent}: "
                "correct the entry's topic, or add that topic to `topics` if your application sends it"
            )


def _check_delete_entry(subscription: Subscription) -> Iterator[str]:
    for payload in subscription.sent_payloads():
        entry = subscription.entry(payload)
        if payload.event != "deleted":
            continue
        is_shared = entry.topic != payload.topic
        may_write = any(not each.is_delete for each in subscription.requests() if each.payload is payload)
        if entry.when and (payload.root is None or (is_shared and entry.may_delete and may_write)):
            result = (
                "so a deleted row can stay at the receiver"
                if payload.root
                else "whose payload is empty, so every delete becomes a dead letter"
            )
            yield (
                f"requests.{entry.topic}.when applies to {payload.topic}, {result}: give that topic its own entry "
                "without `when`"
            )
        elif is_shared and _stores_deleted_row(entry, payload):
            yield (
                f"requests.{entry.topic} sends {payload.topic} as {entry.method}, like an update, so a deleted row "
                "stays at the receiver: add an entry for that topic that deletes the document"
            )


def _stores_deleted_row(entry: RequestTemplate, payload: Payload) -> bool:
    """Whether the request replaces a document with a body that does not reveal that the row was deleted."""
    if entry.method not in ("PUT", "PATCH") and "primaryKey=" not in entry.path:
        return False
    if entry.body is None:
        return payload.root is None
    names = set(required_fields(entry.body))
    return bool(names & {"$.row", "$.record"}) and not names & {"$.op", "$.type", "topic"}
