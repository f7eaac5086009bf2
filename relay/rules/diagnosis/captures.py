"""Who gets the events of a captured table, and what is wrong with it."""

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from relay.model.capture import (
    EVENTS,
    FAULT_DESTINATION,
    Capture,
    CaptureCautions,
    CaptureDefinition,
    CaptureProblem,
    CaptureSnapshot,
)
from relay.model.endpoint import ALL_ENDPOINTS
from relay.rules.matching.topics import matches
from relay.text.commands import shell_word
from relay.text.counts import counted, some_of


def subscribers(
    capture: CaptureDefinition, destinations: Mapping[str, Sequence[str]], catalogue: Collection[str]
) -> dict[str, list[str]]:
    """Returns who gets each topic of a capture. `destinations` has the patterns of each."""
    return {
        topic: [name for name, patterns in destinations.items() if matches(patterns, topic)]
        + ([ALL_ENDPOINTS] if capture.tenant is not None and topic in catalogue else [])
        for topic in (f"{capture.topic}.{each}" for each in EVENTS)
    }


def faults(
    capture: CaptureDefinition,
    *,
    enabled: bool,
    missing: Sequence[str],
    key_is_primary: bool,
    successor: str | None,
    is_its_partition: bool = False,
) -> Iterator[CaptureProblem]:
    """Yields what keeps the table from sending the events that its definition asks for."""
    table, snapshot = capture.table, f"`{snapshot_command(capture.table)}`"
    if successor is not None:
        # The other faults of a retired table do not matter.
        changes = "changes in its other partitions" if is_its_partition else "changes"
        sentence = (
            f"{successor} has taken the place of {table} but not its capture, so {changes} make no events: run "
            f"`relay capture remove {shell_word(table, 'TABLE')}`, capture {successor} with the same options, and run "
            f"`{snapshot_command(successor)}`; if {table} is the right table, capture it again"
        )
        yield CaptureProblem("replaced", "fault", sentence)
        return
    if not enabled:
        sentence = (
            f"a trigger of {table} or of one of its partitions is disabled or dropped, or was replaced, so changes "
            f"make no events: capture the table again, then send what was missed with {snapshot}"
        )
        yield CaptureProblem("disabled", "fault", sentence)
    needed = [name for name in missing if name in capture.key or name == capture.tenant]
    if missing:
        names = ", ".join(json.dumps(name, ensure_ascii=False) for name in missing)
        sentence = f"{table} has no column {names}, which its capture names"
        if needed:
            sentence += f", so its jobs go to {FAULT_DESTINATION}: capture the table again, then run {snapshot}"
        else:
            sentence += f": capture the table again with its present columns, then run {snapshot}"
        yield CaptureProblem("column_gone", "fault", sentence)
    if not key_is_primary and not set(missing) & set(capture.key):
        sentence = (
            f"the primary key of {table} has changed since it was captured, so two rows can have the same entity key: "
            "capture the table again"
        )
        yield CaptureProblem("key_changed", "fault", sentence)


def shared_topic(capture: CaptureDefinition, others: Sequence[str]) -> CaptureProblem:
    """Returns the fault of a table whose topic these `others` have too, as after a schema was copied from a dump."""
    sentence = (
        f"{capture.table} has the same topic as {some_of(others, 3)}, so rows with equal keys share an entity key: "
        "capture all but one of them again with topics of their own, or remove their captures"
    )
    return CaptureProblem("topic_shared", "fault", sentence)


def cautions(table: str, found: CaptureCautions) -> Iterator[CaptureProblem]:
    """Yields the warnings that follow from the catalog, such as a renamed table. The owner may intend them."""
    if found.renamed:
        sentence = (
            f"{table} was renamed after it was captured, so payloads have its former name, and a swap of it would not "
            "be noticed: capture the table again"
        )
        yield CaptureProblem("renamed", "warning", sentence)
    if found.parent:
        sentence = (
            f"{table} has become a partition of {found.parent}, whose other partitions make no events: if they should, "
            f"remove its capture and capture {found.parent}; otherwise capture {table} again"
        )
        yield CaptureProblem("attached", "warning", sentence)
    if found.subscribed:
        enable = ", ".join(f"ENABLE ALWAYS TRIGGER outbox_capture_{verb}" for verb in ("insert", "update", "delete"))
        sentence = f"logical replication writes {table}, and its changes make no events: ALTER TABLE {table} {enable}"
        yield CaptureProblem("replicated", "warning", sentence)
    if found.children:
        sentence = (
            f"the rows of tables that inherit from {table} make no events, and no snapshot sends them "
            f"({some_of(found.children, 3)}): capture each of them, or use partitions"
        )
        yield CaptureProblem("children", "warning", sentence)
    if found.size_warning:
        yield CaptureProblem("large_values", "warning", found.size_warning)
    if found.unsorted:
        sentence = (
            f"no index has the order of the primary key of {table}, so a snapshot sorts the whole table at each step: "
            f"CREATE INDEX CONCURRENTLY ON {table} ({found.unsorted})"
        )
        yield CaptureProblem("unsorted_key", "warning", sentence)


def omitted(table: str, events: int, why: str, *, among: int) -> CaptureProblem:
    """Returns the warning for events that have a mark in place of their row. `why` is the newest one's reason."""
    sentence = (
        f"the row was omitted from {counted(events, 'event')} of {table}, among the newest {among:,} jobs of the last "
        f"day, most recently because {why}: correct the cause, then run `{snapshot_command(table)}`"
    )
    return CaptureProblem("omitted", "warning", sentence)


def warnings(
    capture: CaptureDefinition, by_topic: Mapping[str, Sequence[str]], snapshots: Sequence[CaptureSnapshot]
) -> Iterator[CaptureProblem]:
    """Yields a warning for topics without a subscriber, and for each unfinished snapshot.

    Both are usual for a while: a capture may precede its destination, and a snapshot takes time.
    """
    if unwanted := [topic for topic, names in by_topic.items() if not names]:
        sentence = (
            f"nobody subscribes to {', '.join(unwanted)}, so these jobs of {capture.table} stay unrouted: add "
            f"{capture.topic}.* to the topics of a destination, and run `relay sync` and `relay route`"
        )
        yield CaptureProblem("no_subscriber", "warning", sentence)
    for each in snapshots:
        if each.finished_at is None:
            sentence = (
                f"a snapshot of {capture.table} has sent {counted(each.sent, 'row')}, and is not finished: if its "
                f"command has ended, `{snapshot_command(capture.table, each.destination)}` continues it, and with "
                "--abort gives it up"
            )
            yield CaptureProblem("snapshot_unfinished", "warning", sentence)


def reworded(capture: Capture, change: Callable[[str], str]) -> Capture:
    """Returns the capture with `change` applied to the sentence of each problem."""
    return replace(capture, problems=[replace(each, sentence=change(each.sentence)) for each in capture.problems])


def snapshot_command(table: str, destination: str | None = None) -> str:
    """Returns the command for a snapshot, for a shell."""
    only = "" if destination is None else f" --destination {shell_word(destination, 'NAME')}"
    return f"relay capture snapshot {shell_word(table, 'TABLE')}{only}"
