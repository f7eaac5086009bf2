"""Turns the CLI commands in a finding's remedy (its suggested fix) into buttons for the equivalent dashboard pages."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import quote, urlencode

from relay.model.finding import Finding
from relay.operator.bulk.report import Report
from relay.text.messages import InlineCode, format_message
from relay.web.admin import current
from relay.web.admin.links import ENDPOINT_COUNT_PATHS, jobs_path

_RETRY_NOW = "Retry now"
_BULK_BUTTONS = {
    ("dead", "redrive"): ("Redrive", "/dead/redrive"),
    ("dead", "discard"): ("Discard", "/dead/discard"),
    ("job", "cancel"): ("Cancel jobs", "/jobs/cancel"),
}


@dataclass(frozen=True, slots=True)
class Action:
    """A button that links to a dashboard page. If `is_write` is true, the page previews a change and is admin-only."""

    label: str
    path: str
    is_write: bool = True


def remedy_actions(remedy: str, *, may_change: bool) -> list[Action]:
    """Returns a button for each command in `remedy` that has a page. Write actions require `may_change`."""
    by_label: dict[str, Action] = {}
    for part in format_message(remedy).parts:
        words = _command_words(part.text) if isinstance(part, InlineCode) else []
        action = _write_action(words) or _read_action(words)
        if action is not None and (may_change or not action.is_write):
            # Two commands map to the "Retry now" button. The later command wins, because it may be limited to a topic.
            by_label[action.label] = action
    return sorted(by_label.values(), key=lambda button: not button.is_write)


def split_waits(report: Report) -> tuple[list[str], list[tuple[str, Action]]]:
    """Splits a report's reasons into notes, and a retry's waits with the button that ends each wait."""
    notes, waits = list[str](), list[tuple[str, Action]]()
    for reason in report.reasons:
        actions = remedy_actions(reason, may_change=True) if report.verb == "retry" else []
        if actions and actions[0].is_write:
            waits.append((reason.partition("; ")[0], actions[0]))
        else:
            notes.append(reason)
    return notes, waits


def advice_parts(finding: Finding, buttons: Sequence[Action]) -> Sequence[str | InlineCode]:
    """Returns a problem's suggested fix: without CLI commands if a button can make the change, otherwise with them."""
    has_buttons = any(button.is_write for button in buttons)
    return format_message(finding.advice if finding.advice and has_buttons else finding.remedy).parts


def _command_words(code: str) -> list[str]:
    """Splits a `relay` command for the request's database into its arguments. Returns [] for any other text."""
    database = current.database_name()
    suffix = f" --database {database}" if database else ""
    # Skip commands with $'...' quoting, which `shell_quote` can produce but shlex cannot parse.
    if not (code.startswith("relay ") and code.endswith(suffix)) or "$'" in code:
        return []
    try:
        return shlex.split(code.removesuffix(suffix))[1:]
    except ValueError:
        return []


def _write_action(words: list[str]) -> Action | None:
    action = None
    match words:
        case [group, verb, "--destination", name] if (group, verb) in _BULK_BUTTONS:
            label, path = _BULK_BUTTONS[group, verb]
            action = Action(label, f"{path}?{urlencode({'destination': name})}")
        case [group, verb, "--destination", name, "--topic", topic] if (group, verb) in _BULK_BUTTONS:
            label, path = _BULK_BUTTONS[group, verb]
            action = Action(label, f"{path}?{urlencode({'destination': name, 'topic': topic})}")
        case ["job", "cancel", "--unrouted"]:
            action = Action("Cancel jobs", "/jobs/cancel?all=1&status=unrouted")
        case ["route"]:
            action = Action("Route jobs", "/route")
        case ["resume", name]:
            action = Action("Resume", f"/destinations/{quote(name, safe='')}/resume")
        case ["resume", name, "--now"] | ["job", "retry", "--destination", name]:
            action = Action(_RETRY_NOW, f"/destinations/{quote(name, safe='')}/send")
        case ["job", "retry", "--destination", name, "--topic", topic]:
            action = Action(_RETRY_NOW, f"/destinations/{quote(name, safe='')}/send?{urlencode({'topic': topic})}")
        case ["ping", name] if current.is_configured(name):
            action = Action("Send test", f"/destinations/{quote(name, safe='')}/ping")
    return action


def _read_action(words: list[str]) -> Action | None:
    match words:
        case ["job", "show", job_id] if job_id.isdecimal():
            return Action(f"View job {job_id}", f"/jobs/{job_id}#response", is_write=False)
        case ["job", "list", "--destination", name]:
            return Action("View jobs", jobs_path(destination=name, status="waiting"), is_write=False)
        case ["endpoint", "list", "--state", "failing"]:
            return Action("View failing endpoints", ENDPOINT_COUNT_PATHS["failing"], is_write=False)
    return None
