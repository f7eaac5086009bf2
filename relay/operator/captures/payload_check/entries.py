"""Finds topics of a captured table that the wrong entry of `requests` handles, which usually affects deletes."""

import difflib
from collections.abc import Iterator, Sequence

from relay.model.body import BodyField
from relay.model.destination import RequestTemplate
from relay.operator.captures.payload_check.payloads import CapturedTable, Payload
from relay.operator.captures.payload_check.subscriptions import Request, Subscription, is_delete
from relay.rules.matching.topics import matches
from relay.rules.requests.document_api import is_document_request
from relay.rules.requests.method_and_path import DEFAULT_TEMPLATE
from relay.text.counts import join_names

# Names that people give each event of a capture.
_EVENT_NAMES = {
    "created": ("created", "insert", "inserted"),
    "updated": ("updated", "changed", "modified"),
    "deleted": ("deleted", "removed", "destroy", "destroyed"),
}
# These names also suit an application's own topics, so they need further evidence.
_WRITE_NAMES = ("upsert", "upserted", "save", "saved", "add", "added", "write", "written", "new", "put")
_MIN_SIMILARITY = 0.85


def check_entries(subscription: Subscription, tables: Sequence[CapturedTable]) -> list[str]:
    """Returns the warnings about the entries that handle the table's topics. `tables` lists all captured tables."""
    # A misspelled entry is also the reason why another entry handles the deletes, so report only the misspelling.
    return [*_check_unused_entries(subscription, tables)] or [*_check_delete_entry(subscription)]


def _check_unused_entries(subscription: Subscription, tables: Sequence[CapturedTable]) -> Iterator[str]:
    destination, table = subscription.destination, subscription.table
    captured = [topic for each in tables for topic in each.topics]
    # If every topic of the table has its own entry, an extra entry is meant for other jobs and is not a typo.
    without_entry = [payload for payload in subscription.payloads if subscription.entry(payload).topic != payload.topic]
    for entry in sorted(destination.requests, key=lambda each: each.topic):
        pattern = entry.topic
        is_used = pattern in destination.topics or any(matches([pattern], topic) for topic in captured)
        if not is_used and any(_is_meant_for(entry, payload, subscription) for payload in without_entry):
            sent = join_names([f"{each.topic} as {subscription.entry(each).method}" for each in without_entry])
            yield (
                f"requests.{pattern} matches no topic of the captured table {table.name}, so the relay sends {sent}: "
                "correct the entry's topic, or add that topic to `topics` if your application sends it"
            )


def _is_meant_for(entry: RequestTemplate, payload: Payload, subscription: Subscription) -> bool:
    """Whether an entry misnames the payload's topic. Otherwise, it is for an application's topic with that prefix."""
    prefix = f"{payload.table.capture.topic}."
    if not entry.topic.startswith(prefix):
        return False
    name = entry.topic.removeprefix(prefix).lower()
    is_similar = difflib.get_close_matches(name, _EVENT_NAMES[payload.event], cutoff=_MIN_SIMILARITY)
    if is_similar or (payload.event == "deleted" and entry.method == "DELETE"):
        return True
    if payload.event == "deleted" or subscription.entry(payload) is not DEFAULT_TEMPLATE:
        return False
    # The entry is the missing half of a mirror, which has an entry for only its deletes.
    is_write = not is_delete(entry, subscription.destination) and _is_document_write(entry)
    return is_write and subscription.is_mirror and name in _WRITE_NAMES


def _is_document_write(template: RequestTemplate) -> bool:
    """Whether a request that is not a delete writes a document, and not a resource such as `/{entity_id}/saved`."""
    return is_document_request(template.method, template.path) and "{entity_id}/" not in template.path


def _check_delete_entry(subscription: Subscription) -> Iterator[str]:
    for payload in subscription.sent_payloads():
        entry = subscription.entry(payload)
        if payload.event != "deleted":
            continue
        is_shared = entry.topic != payload.topic
        requests = list(subscription.requests())
        writes = [each for each in requests if each.payload is payload and not each.is_delete]
        update_templates = [each.template for each in requests if each.payload is not payload]
        if entry.when and (payload.root is None or (is_shared and entry.may_delete and writes)):
            result = (
                "so a deleted row can stay at the receiver"
                if payload.root
                else "whose payload is empty, so every delete becomes a dead letter"
            )
            yield (
                f"requests.{entry.topic}.when applies to {payload.topic}, {result}: give that topic its own entry "
                "without `when`"
            )
        # If `when` gives deletes a branch of their own, the receiver can tell them from updates.
        elif is_shared and any(
            _stores_deleted_row(each) and (not entry.when or each.template in update_templates) for each in writes
        ):
            yield (
                f"requests.{entry.topic} sends {payload.topic} as {entry.method}, like an update, so a deleted row "
                "stays at the receiver: add an entry for that topic that deletes the document"
            )


def _stores_deleted_row(write: Request) -> bool:
    """Whether the request replaces a document with a body that does not reveal that the row was deleted."""
    template = write.template
    has_primary_key = "primaryKey=" in template.path
    if template.method not in ("PUT", "PATCH") and not has_primary_key:
        return False
    if template.body is None:
        return write.payload.root is None
    names = {part.name for part in template.body.parts if isinstance(part, BodyField)}
    # `record` is null in a delete event. Some stores take a null body as a delete, but a null has no primary key.
    # A null member is removed by a merge patch, and by Firebase, whose paths end with `.json`.
    is_firebase = template.path.partition("?")[0].endswith(".json")
    stores_null_member = template.method == "PUT" and len(template.body.parts) > 1 and not is_firebase
    stores_null = has_primary_key or (stores_null_member and "$.old_record" not in names)
    rows = {"$.row", "$.record"} if stores_null else {"$.row"}
    return bool(names & rows) and not names & {"$", "$.op", "$.type", "topic", "payload_text"}
