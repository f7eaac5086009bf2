"""Finds the destinations that have stale rows after a TRUNCATE, and explains how to fix their copies. No I/O."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from relay.captures.explanation import dismiss_command, snapshot_command
from relay.model.captures import Capture, CaptureDefinition
from relay.model.destination import RequestTemplate
from relay.rules.matching.topics import matches
from relay.rules.requests.method_and_path import find_template
from relay.text.messages import Advice
from relay.text.times import format_time


@dataclass(frozen=True, slots=True)
class Subscriber:
    """A configured destination. `requests` are its request templates, in order of precedence."""

    name: str
    topics: Sequence[str]
    requests: Sequence[RequestTemplate]


def find_mirrors(capture: CaptureDefinition, subscribers: Iterable[Subscriber]) -> list[Subscriber]:
    """Returns the destinations that mirror the table, meaning that deleted rows are sent to them as DELETE requests."""
    topic = f"{capture.topic}.deleted"
    return [
        subscriber
        for subscriber in subscribers
        if matches(subscriber.topics, topic) and find_template(subscriber.requests, topic).may_delete
    ]


def stale_copy_advice(capture: Capture, stale: Sequence[Subscriber]) -> Advice:
    """Returns the cause and remedy for a truncated table whose rows remain in the `stale` destinations."""
    table, names = capture.table, ", ".join(each.name for each in stale)
    cause = (
        f"{table} was truncated at {format_time(capture.truncated_at)}, which sends no DELETE requests, so the removed "
        f"rows remain in {names}"
    )
    # Abort unfinished snapshots: resuming one would skip the rows that it sent before the copy was emptied.
    unfinished = {each.destination for each in capture.snapshots or () if each.finished_at is None}
    steps = [f"run `{snapshot_command(table, each.name)} --abort`" for each in stale if each.name in unfinished]
    steps += [
        # Without this wait, a job from before the TRUNCATE could put its row back into the emptied copy.
        "wait until the table's earlier jobs are delivered",
        f"empty the table's copy in {names} (a snapshot alone deletes nothing)",
    ]
    # --destination bypasses subscriptions, so suggest it only for receivers that expect the snapshot's topic.
    steps += [
        f"run `{snapshot_command(table, each.name)}`"
        if matches(each.topics, f"{capture.topic}.created")
        else f"refill {each.name} yourself if necessary (it does not subscribe to snapshot events)"
        for each in stale
    ]
    return Advice(cause, f"{', '.join(steps)}, then run `{dismiss_command(table)}`; use --user for the table's owner")
