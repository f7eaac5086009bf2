"""Determines which destinations subscribe to a captured table, and builds the capture's errors and warnings."""

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Literal

from relay.model.captures import (
    ERROR_DESTINATION,
    EVENTS,
    Capture,
    CaptureDefinition,
    CaptureProblem,
    CaptureSnapshot,
    CaptureWarnings,
    ProblemKind,
    QueryCapture,
)
from relay.model.endpoints import ALL_ENDPOINTS
from relay.rules.matching.topics import matches
from relay.text.commands import shell_quote
from relay.text.counts import join_names, pluralize
from relay.text.escaping import printable, printable_sql
from relay.text.messages import Advice, Message, format_message
from relay.text.times import format_time

# The SQL function outbox.capture_size_warning ends its message with this advice, which is shown separately as the
# remedy.
_SPLIT_TABLE = "keep columns that are large and not sent in another table"
# The advice says "the same options" because capturing again replaces all of them.
_RECAPTURE = "capture the table again with the same options"
# The operator has to choose the destination: a search index needs a snapshot, but a chat channel would announce every
# old row as new.
_ANY_DESTINATION = "NAME"
_RECIPIENTS = "for each destination that keeps a copy of the table"


def subscribers_by_topic(
    capture: CaptureDefinition | QueryCapture, destinations: Mapping[str, Sequence[str]], catalog: Collection[str]
) -> dict[str, list[str]]:
    """Returns the subscribers of each of the capture's topics. `destinations` maps names to topic patterns."""
    return {
        topic: [name for name, patterns in destinations.items() if matches(patterns, topic)]
        + ([ALL_ENDPOINTS] if capture.tenant is not None and topic in catalog else [])
        for topic in (f"{capture.topic}.{event}" for event in EVENTS)
    }


def find_errors(
    capture: CaptureDefinition,
    *,
    enabled: bool,
    missing: Sequence[str],
    key_is_primary: bool,
    successor: str | None,
    is_successor_partition: bool = False,
) -> Iterator[CaptureProblem]:
    """Yields the errors that prevent the table from producing the events that its capture defines."""
    table = capture.table
    if successor is not None:
        # Another table has replaced this one, so its other errors do not matter.
        changes = "changes in its other partitions" if is_successor_partition else "changes"
        cause = f"{successor} has replaced {table} but is not captured, so {changes} produce no events"
        remedy: str = format_message(
            "note the capture's options, run `relay capture remove {word}`, capture {successor} with the same options, "
            "and run `{snapshot}` {recipients}; if {table} is the right table, capture it again",
            word=shell_quote(table),
            successor=successor,
            snapshot=snapshot_command(successor, _ANY_DESTINATION),
            recipients=_RECIPIENTS,
            table=table,
        )
        yield make_problem("replaced", "fault", cause, remedy)
        return
    if not enabled:
        cause = (
            f"a trigger on {table} or one of its partitions was disabled, dropped or replaced, so changes produce no "
            "events"
        )
        yield make_problem("disabled", "fault", cause, f"{_RECAPTURE}, then {snapshot_advice(table)}")
    missing_required = [name for name in missing if name in capture.key or name == capture.tenant]
    if missing:
        names = ", ".join(json.dumps(name, ensure_ascii=False) for name in missing)
        cause = f"{table} has no column {names}, which its capture refers to"
        if missing_required:
            cause += f", so its jobs go to {ERROR_DESTINATION}"
        remedy = (
            f"correct the columns in the configuration and run `relay sync`, or {_RECAPTURE} and its current columns"
        )
        # Without a column of `changed` or `as_text`, every change still produces a complete event.
        if missing_required:
            remedy += f", then {snapshot_advice(table)}"
        elif set(missing) & set(capture.columns or ()):
            remedy += f"; if the column was renamed, its values have not been sent since, so {snapshot_advice(table)}"
        yield make_problem("column_gone", "fault", cause, remedy)
    if not key_is_primary and not set(missing) & set(capture.key):
        cause = (
            f"the primary key of {table} has changed since it was captured, so two rows can have the same entity key"
        )
        yield make_problem("key_changed", "fault", cause, _RECAPTURE)


def shared_topic_error(capture: CaptureDefinition, others: Sequence[str]) -> CaptureProblem:
    """Returns the error for a topic that is shared with other tables, as after copying a schema from a dump."""
    cause = (
        f"{capture.table} has the same topic as {join_names(others, 3)}, so rows with equal keys share an entity key"
    )
    remedy = "capture the tables again with the same options but unique topics, or remove all but one of the captures"
    return make_problem("topic_shared", "fault", cause, remedy)


def catalog_warnings(table: str, warnings: CaptureWarnings) -> Iterator[CaptureProblem]:
    """Yields the warnings derived from the system catalog, such as a renamed table. The causes may be intentional."""
    if warnings.renamed:
        cause = (
            f"{table} was renamed after it was captured, so payloads use its old name, and replacing it with another "
            "table would go undetected"
        )
        yield make_problem("renamed", "warning", cause, _RECAPTURE)
    if parent := warnings.parent:
        cause = f"{table} has become a partition of {parent}, whose other partitions produce no events"
        remedy = Message(
            f"to capture all partitions, remove this capture and capture {parent}; otherwise capture {table} again; "
            "in both cases, repeat the current options"
        )
        yield make_problem("attached", "warning", cause, remedy)
    if warnings.subscribed:
        verbs = ["insert", "update", "delete", *([] if table in warnings.untracked else ["truncate"])]
        enable = ", ".join(f"ENABLE ALWAYS TRIGGER outbox_capture_{verb}" for verb in verbs)
        cause = f"logical replication writes to {table}, and replicated changes produce no events"
        yield make_problem("replicated", "warning", cause, Message(f"ALTER TABLE {printable_sql(table)} {enable}"))
    if warnings.children:
        cause = (
            f"rows in tables that inherit from {table} produce no events and are not included in snapshots "
            f"({join_names(warnings.children, 3)})"
        )
        yield make_problem("children", "warning", cause, "capture each of them, or use partitions")
    if warnings.size_warning:
        yield make_problem(
            "large_values", "warning", warnings.size_warning.removesuffix(f": {_SPLIT_TABLE}"), _SPLIT_TABLE
        )
    if warnings.unsorted:
        cause = f"no index matches the primary key order of {table}, so a snapshot sorts the whole table for each batch"
        statement = f"CREATE INDEX CONCURRENTLY ON {printable_sql(table)} ({printable_sql(warnings.unsorted)})"
        yield make_problem("unsorted_key", "warning", cause, Message(statement))
    if table in warnings.untracked:
        cause = (
            f"a TRUNCATE of {table} would not be reported, because its trigger outbox_capture_truncate is missing or "
            "does not fire"
        )
        yield make_problem("truncate_untracked", "warning", cause, _RECAPTURE)
    elif warnings.untracked:
        cause = (
            f"a TRUNCATE of some partitions of {table} would not be reported ({join_names(warnings.untracked, 3)}), "
            "because partitions do not inherit the trigger outbox_capture_truncate"
        )
        yield make_problem("truncate_untracked", "warning", cause, _RECAPTURE)


def truncation_warnings(capture: Capture) -> Iterator[CaptureProblem]:
    """Yields a warning about a TRUNCATE of the table until it is dismissed, whatever destinations subscribe."""
    if capture.truncated_at is not None:
        cause = f"{capture.table} was truncated at {format_time(capture.truncated_at)}, which produces no delete events"
        remedy = (
            "if a receiver keeps a copy of the table, wait until the earlier jobs are delivered, empty the copy (a "
            f"snapshot alone deletes nothing) and run `{snapshot_command(capture.table, _ANY_DESTINATION)}`; to clear "
            f"this warning, run `{dismiss_command(capture.table)}`"
        )
        yield make_problem("truncated", "warning", cause, remedy)


def omitted_rows_warning(table: str, events: int, why: str | None, *, sample_size: int) -> CaptureProblem:
    """Returns the warning for events whose payload omits the row. `why` is the reason in the newest event."""
    cause = (
        f"the row was omitted from {pluralize(events, 'event')} of {table}, among the newest {sample_size:,} jobs of "
        "the last day"
    )
    # Escape `why`: any producer can write it, and it may contain a lone surrogate, which cannot be encoded as UTF-8.
    cause += "" if why is None else f", most recently because {printable(why)}"
    return make_problem("omitted", "warning", cause, f"correct the cause, then {snapshot_advice(table)}")


def delivery_warnings(
    capture: CaptureDefinition, by_topic: Mapping[str, Sequence[str]], snapshots: Sequence[CaptureSnapshot]
) -> Iterator[CaptureProblem]:
    """Yields a warning for topics without a subscriber, and one for each unfinished snapshot.

    Both are normal for a while: a capture may be created before its destination, and a snapshot takes time.
    """
    if unsubscribed := [topic for topic, names in by_topic.items() if not names]:
        cause = (
            f"no destination subscribes to {', '.join(unsubscribed)}, so these jobs from {capture.table} stay unrouted"
        )
        remedy = f"add {capture.topic}.* to the topics of a destination, and run `relay sync` and `relay route`"
        if len(unsubscribed) < len(by_topic):
            remedy += (
                "; if that destination should ignore these events, give it a filter first "
                "(docs/produce/triggers.md#send-only-some-events)"
            )
        yield make_problem("no_subscriber", "warning", cause, remedy)
    for snapshot in snapshots:
        if snapshot.finished_at is None:
            cause = f"a snapshot of {capture.table} has sent {pluralize(snapshot.sent, 'row')}, and is not finished"
            # A snapshot for all subscribers can only be resumed or aborted without --destination.
            purpose = "resume it" if snapshot.destination else "resume sending to every subscriber"
            remedy = (
                f"if it was interrupted, run `{snapshot_command(capture.table, snapshot.destination)}` to {purpose}, "
                "or add --abort to cancel it"
            )
            yield make_problem("snapshot_unfinished", "warning", cause, remedy)


def map_remedies[Listed: (Capture, QueryCapture)](capture: Listed, change: Callable[[str], str]) -> Listed:
    """Returns the capture with `change` applied to the remedy of each problem."""
    problems = [make_problem(each.kind, each.level, each.cause, change(each.remedy)) for each in capture.problems]
    return replace(capture, problems=problems)


def make_problem(kind: ProblemKind, level: Literal["warning", "fault"], cause: str, remedy: str) -> CaptureProblem:
    """Returns a problem whose sentence combines `cause` and `remedy`."""
    return CaptureProblem(kind, level, Advice(cause, remedy), cause, remedy)


def snapshot_advice(table: str) -> str:
    """Returns the advice to resend a table's rows after events were lost."""
    return f"run `{snapshot_command(table, _ANY_DESTINATION)}` {_RECIPIENTS}"


def snapshot_command(table: str, destination: str | None) -> str:
    """Returns the shell command that starts or resumes a snapshot of the table."""
    option = " --all" if destination is None else f" --destination {shell_quote(destination)}"
    return f"relay capture snapshot {shell_quote(table)}{option}"


def dismiss_command(table: str) -> str:
    """Returns the shell command that dismisses the table's warnings about a TRUNCATE or missed changes."""
    return f"relay capture dismiss {shell_quote(table)}"
