"""Finds settings that leave a row at the receiver after the row was deleted or has stopped matching a condition."""

from collections.abc import Iterator, Sequence

from relay.model.destination import Destination
from relay.model.filter import Junction, Predicate
from relay.operator.captures.payload_check.corrections import quote_columns
from relay.operator.captures.payload_check.documents import copied_columns
from relay.operator.captures.payload_check.evaluation import path_tests
from relay.operator.captures.payload_check.payloads import Payload
from relay.operator.captures.payload_check.subscriptions import (
    Subscription,
    has_other_topics,
    is_delete,
    is_table_pattern,
)
from relay.text.counts import join_names


def check_filtered_rows(destination: Destination, subscriptions: Sequence[Subscription]) -> Iterator[str]:
    """Yields a warning if the destination's filter can discard the change that should have deleted a document."""
    if destination.filter is None:
        return
    deletes_other_jobs = (not subscriptions or has_other_topics(destination, subscriptions)) and any(
        entry.may_delete and not any(is_table_pattern(entry.topic, each.table) for each in subscriptions)
        for entry in destination.requests
    )
    deletes_changeable_rows = any(
        column not in _previous_columns(destination.filter.predicate) or _hides_change(subscription, column)
        for subscription in subscriptions
        if any(request.is_delete for request in subscription.requests())
        for payload in subscription.payloads
        if payload.event != "deleted"
        for column in _changeable_columns(destination.filter.predicate, payload)
    )
    if deletes_other_jobs or deletes_changeable_rows:
        yield (
            f"filter discards jobs, but {destination.name} deletes documents, so a row that stops matching the filter "
            "stays at the receiver: move the condition to `when` in the requests entry, and set `otherwise` to the "
            "request that deletes"
        )


def check_stale_rows(subscription: Subscription) -> Iterator[str]:
    """Yields the warnings about changes that the receiver misses, or gets without the condition that others have."""
    yield from _check_changed(subscription)
    if subscription.is_mirror:
        yield from _check_missing_topics(subscription)
        yield from _check_unconditional_writes(subscription)


def _changeable_columns(predicate: Predicate, payload: Payload) -> set[str]:
    """Returns the columns whose current value the predicate reads, and that can change without a delete event."""
    values = (payload.find(test.path) for test in path_tests(predicate) if test.path[:1] != ("old",))
    return {value.column for value in values if value and value.column} - payload.table.identity_columns


def _previous_columns(predicate: Predicate) -> set[str | int]:
    """Returns the columns whose previous value can pass a job on its own, such as the update that ends a match."""
    if not (isinstance(predicate, Junction) and predicate.kind == "any"):
        return set()
    paths = (test.path for test in path_tests(predicate))
    return {path[1] for path in paths if len(path) > 1 and path[0] in ("old", "old_record")}


def _hides_change(subscription: Subscription, column: str) -> bool:
    """Whether updates rewrite the document without the column, so that the receiver cannot filter by it either."""
    columns = subscription.table.columns
    # A generated column and its sources can stand in for each other.
    related = {column, *columns[column].sources, *(name for name in columns if column in columns[name].sources)}
    return any(
        (copied := copied_columns(each)) and copied.isdisjoint(related)
        for each in subscription.requests()
        if each.payload.event == "updated" and not each.is_delete and not subscription.entry(each.payload).when
    )


def _check_changed(subscription: Subscription) -> Iterator[str]:
    table = subscription.table
    for payload in subscription.sent_payloads() if table.capture.changed else ():
        entry = subscription.entry(payload)
        if payload.event != "updated" or entry.when is None:
            continue
        # If `when` only chooses between two POSTs, such as chat messages, the receiver has no copy that could go stale.
        if not subscription.is_mirror and all(each.method == "POST" for each in entry.branches.values()):
            continue
        watched = {*(table.capture.changed or ()), *table.identity_columns}
        read = _changeable_columns(entry.when.predicate, payload) - watched
        # A generated column changes only if one of its sources does.
        if omitted := sorted(name for name in read if not watched.issuperset(table.columns[name].sources or [name])):
            names = quote_columns(omitted)
            yield (
                f"requests.{entry.topic}.when reads {names}, which the capture of {table.name} omits from `changed`, "
                f"so a row that stops matching stays at the receiver: add {names} to `changed`; "
                f"{subscription.resync_advice}"
            )


def _check_missing_topics(subscription: Subscription) -> Iterator[str]:
    table, subscribed = subscription.table, [payload.topic for payload in subscription.payloads]
    # Inserts may be omitted on purpose, for example by a cache that loads rows on demand.
    optional = (".created",) if _depends_on_updates(subscription) else (".created", ".updated")
    if missing := [topic for topic in table.topics if topic not in subscribed and not topic.endswith(optional)]:
        yield (
            f"topics omits {join_names(missing)}, so the receiver's copy of {table.name} keeps outdated rows: "
            f"subscribe to {table.capture.topic}.*"
        )


def _depends_on_updates(subscription: Subscription) -> bool:
    """Whether an update can outdate the receiver's copy, which it cannot if the copy consists of only the key."""
    writes = [each for each in subscription.requests() if not each.is_delete]
    return any(subscription.entry(each.payload).when or copied_columns(each) for each in writes)


def _check_unconditional_writes(subscription: Subscription) -> Iterator[str]:
    entries = [subscription.entry(payload) for payload in subscription.sent_payloads() if payload.event != "deleted"]
    destination = subscription.destination
    conditional = next((each for each in entries if each.otherwise and is_delete(each.otherwise, destination)), None)
    for entry in entries:
        if conditional and entry.when is None and not is_delete(entry, destination):
            yield (
                f"requests.{conditional.topic}.when applies to only some writes of {subscription.table.name}, so "
                "rows that do not match still reach the receiver: use the same `when` and `otherwise` for "
                f"{subscription.table.capture.topic}.created and {subscription.table.capture.topic}.updated"
            )
