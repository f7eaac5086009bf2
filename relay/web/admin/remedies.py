"""Turns the commands in a remedy into buttons for the dashboard's pages that do the same."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import quote, urlencode

from relay.model.finding import Finding
from relay.text.messages import InlineCode, format_message
from relay.web.admin import current
from relay.web.admin.links import ENDPOINT_COUNT_PATHS, jobs_path

_RETRY_NOW = "Retry now"
_CHANGES = {
    ("dead", "redrive"): ("Redrive", "/dead/redrive"),
    ("dead", "discard"): ("Discard", "/dead/discard"),
    ("job", "cancel"): ("Cancel jobs", "/jobs/cancel"),
}


@dataclass(frozen=True, slots=True)
class Action:
    """A page below the path of a database. If it `changes` something, it is a dry run that only admins may open."""

    label: str
    path: str
    is_write: bool = True


def remedy_actions(remedy: str, *, may_change: bool) -> list[Action]:
    """Returns the pages that do the commands of a remedy, except those that the user may not open."""
    by_label: dict[str, Action] = {}
    for part in format_message(remedy).parts:
        words = _words(part.text) if isinstance(part, InlineCode) else []
        action = _change(words) or _link(words)
        if action is not None and (may_change or not action.is_write):
            # Two commands share the button "Retry now". The later one may name a topic.
            by_label[action.label] = action
    return sorted(by_label.values(), key=lambda each: not each.is_write)


def advice_parts(found: Finding, buttons: Sequence[Action]) -> Sequence[str | InlineCode]:
    """Returns what to do, in words. Without a button for a change, that is the whole remedy with its commands."""
    has_buttons = any(each.is_write for each in buttons)
    return format_message(found.advice if found.advice and has_buttons else found.remedy).parts


def _words(code: str) -> list[str]:
    """Returns the words of a command for the request's database; none for any other code."""
    database = current.database_name()
    ending = f" --database {database}" if database else ""
    # shlex would misread the escapes of `shell_quote`.
    if not (code.startswith("relay ") and code.endswith(ending)) or "$'" in code:
        return []
    try:
        return shlex.split(code.removesuffix(ending))[1:]
    except ValueError:
        return []


def _change(words: list[str]) -> Action | None:
    action = None
    match words:
        case [group, verb, "--destination", name] if (group, verb) in _CHANGES:
            label, path = _CHANGES[group, verb]
            action = Action(label, f"{path}?{urlencode({'destination': name})}")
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


def _link(words: list[str]) -> Action | None:
    match words:
        case ["job", "show", job_id] if job_id.isdecimal():
            return Action(f"View job {job_id}", f"/jobs/{job_id}#response", is_write=False)
        case ["job", "list", "--destination", name]:
            return Action("View jobs", jobs_path(destination=name, status="waiting"), is_write=False)
        case ["endpoint", "list", "--state", "failing"]:
            return Action("View failing endpoints", ENDPOINT_COUNT_PATHS["failing"], is_write=False)
    return None
