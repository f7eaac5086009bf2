"""Explains a capture that has disappeared, and the changes that it missed. No I/O."""

from collections.abc import Iterator

from relay.captures.explanation import dismiss_command, make_problem, snapshot_command
from relay.model.captures import SHAPES, Capture, CaptureDefinition, CaptureProblem
from relay.text.commands import shell_quote
from relay.text.times import format_time

_SENDS_NOTHING = frozenset({"lost", "table_gone", "disabled", "replaced"})


def lost_error(capture: CaptureDefinition) -> CaptureProblem:
    """Returns the error for a table that exists without its capture's triggers."""
    cause = f"{capture.table} has lost its capture triggers, as when a migration rebuilds it, so its changes are missed"
    remedy = (
        f"run `relay sync` if the configuration declares the capture, and otherwise `{_add_command(capture)}` as the "
        f"table's owner; if the capture is no longer needed, run `{_remove_command(capture)}`"
    )
    return make_problem("lost", "fault", cause, remedy)


def gone_warning(capture: CaptureDefinition) -> CaptureProblem:
    """Returns the warning for a captured table that no longer exists. It has no changes to miss."""
    cause = f"{capture.table} was captured, but no longer exists"
    remedy = f"if it was dropped on purpose, run `{_remove_command(capture)}`"
    return make_problem("table_gone", "warning", cause, remedy)


def missed_warnings(capture: Capture) -> Iterator[CaptureProblem]:
    """Yields a warning about the changes that a restored capture has missed, until it is dismissed."""
    # A snapshot is of no use while changes are still being missed.
    if capture.missed_at is None or any(problem.kind in _SENDS_NOTHING for problem in capture.problems):
        return
    cause = (
        f"{capture.table} had no working capture for some time before {format_time(capture.missed_at)}, so its changes "
        "in that time were missed"
    )
    remedy = (
        f"run `{snapshot_command(capture.table, 'NAME')}` for each destination that keeps a copy of the table, after "
        "emptying the copy if rows may have been deleted (a snapshot alone deletes nothing); to clear this warning, "
        f"run `{dismiss_command(capture.table)}`"
    )
    yield make_problem("missed", "warning", cause, remedy)


def _add_command(capture: CaptureDefinition) -> str:
    """Returns the shell command that creates the capture with exactly these options."""
    options = [
        ("--topic", capture.topic),
        *(("--column", name) for name in capture.columns or ()),
        *(("--changed", name) for name in capture.changed or ()),
        *([("--tenant", capture.tenant)] if capture.tenant else []),
        *([("--shape", capture.shape)] if capture.shape != SHAPES[0] else []),
        *(("--as-text", name) for name in capture.as_text or ()),
    ]
    words = " ".join(f"{option} {shell_quote(value)}" for option, value in options)
    return f"relay capture add {shell_quote(capture.table)} {words}"


def _remove_command(capture: CaptureDefinition) -> str:
    return f"relay capture remove {shell_quote(capture.table)}"
