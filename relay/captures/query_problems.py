"""Explains the problems and the progress of a query capture. No I/O."""

from collections.abc import Iterator, Mapping, Sequence

from relay.captures.explanation import make_problem
from relay.model.captures import CaptureProblem, CaptureScan, QueryCapture
from relay.model.endpoints import ALL_ENDPOINTS
from relay.text.commands import shell_quote
from relay.text.counts import join_names, pluralize

# outbox.query_captures counts the documents with a problem up to this number.
_UNUSABLE_CAP = 1_000
_SCAN_NAMES = {"compare": "comparison", "record": "initial scan", "snapshot": "snapshot", "prune": "scan for deletes"}


def trigger_problems(capture: QueryCapture, state: str) -> Iterator[CaptureProblem]:
    """Yields the problem that `state`, a column of outbox.query_captures, stands for."""
    name, tables = capture.topic, join_names(capture.unwatched)
    remedy = "run `relay sync`, which also starts a comparison that sends the missed changes"
    if state == "gone":
        remedy = (
            "correct the capture in the configuration and run `relay sync`, or run "
            f"`relay capture remove {shell_quote(name)}`"
        )
        yield make_problem("table_gone", "warning", f"{name} has a source that no longer exists ({tables})", remedy)
    elif state == "disabled":
        cause = f"the triggers of {name} are disabled on {tables}, so changes are missed"
        yield make_problem("disabled", "fault", cause, f"enable the triggers; then {_compare(capture)}")
    elif state == "lost" and capture.unwatched:
        yield make_problem("lost", "fault", f"{name} has lost its triggers on {tables}, so changes are missed", remedy)
    elif state == "lost":
        cause = f"the function that runs the query of {name} is missing or has another owner, as after a restore"
        yield make_problem("lost", "fault", cause, "run `relay sync`")


def refresh_problems(capture: QueryCapture, example: tuple[str | None, str] | None) -> Iterator[CaptureProblem]:
    """Yields what keeps documents from being sent. `example` is the key and the problem of an unusable document."""
    name = capture.topic
    if capture.error:
        remedy = "fix the cause, or correct the query in the configuration and run `relay sync`; no change is lost"
        yield make_problem("failing", "fault", f"the query capture {name} is failing ({capture.error})", remedy)
    if capture.is_held:
        cause = f"the query of {name} has changed, and its comparison is held so that customers get no flood of events"
        remedy = f"to send every document that differs, run `relay capture compare {shell_quote(name)} --all`"
        if any(scan.kind == "prune" for scan in capture.scans):
            yield make_problem("failing", "fault", f"{cause}, but changes to its rows wait for that comparison", remedy)
        else:
            yield make_problem("held", "warning", cause, remedy)
    if capture.unusable:
        cause = f"{pluralize(capture.unusable, 'document', cap=_UNUSABLE_CAP)} of {name} cannot be sent"
        if example:
            key, problem = example
            cause += f" ({problem})" if key is None else f", such as {name}:{key} ({problem})"
        yield make_problem("unusable", "warning", cause, f"fix the rows or the query; then {_compare(capture)}")


def subscriber_problems(capture: QueryCapture, by_topic: Mapping[str, Sequence[str]]) -> Iterator[CaptureProblem]:
    """Yields a warning if some of the capture's topics have no subscriber."""
    if unsubscribed := [topic for topic, names in by_topic.items() if not names]:
        cause = f"no destination subscribes to {', '.join(unsubscribed)}"
        remedy = f"add {capture.topic}.* to the topics of a destination, and run `relay sync` and `relay route`"
        yield make_problem("no_subscriber", "warning", cause, remedy)


def describe_scan(scan: CaptureScan) -> str:
    """Returns a scan's progress, such as `comparison: 1,200 documents read, 3 events queued`."""
    name = _SCAN_NAMES[scan.kind] + (f" for {scan.destination}" if scan.destination else "")
    text = f"{name}: {pluralize(scan.examined, 'document')} read, {pluralize(scan.sent, 'event')} queued"
    if scan.waits_for is None:
        return text
    receiver = "customer endpoints" if scan.waits_for == ALL_ENDPOINTS else scan.waits_for
    return f"{text}, waiting for {f'the backlog of {receiver}' if receiver else 'a subscriber'}"


def _compare(capture: QueryCapture) -> str:
    return f"run `relay capture compare {shell_quote(capture.topic)}`"
