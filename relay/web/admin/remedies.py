"""Replaces the commands in a remedy with the dashboard's pages that do the same."""

import shlex
from dataclasses import dataclass
from urllib.parse import quote, urlencode

from relay.text.sentences import Code, worded
from relay.web.admin import current
from relay.web.admin.links import CENSUS_PATHS, jobs_path

_CHANGES = {
    ("dead", "redrive"): ("Redrive…", "/dead/redrive"),
    ("dead", "discard"): ("Discard…", "/dead/discard"),
    ("job", "retry"): ("Retry waiting jobs…", "/jobs/retry"),
    ("job", "cancel"): ("Cancel jobs…", "/jobs/cancel"),
}


@dataclass(frozen=True, slots=True)
class Action:
    """A page below the path of a database. If it `changes` something, it is a dry run that only admins may open."""

    label: str
    path: str
    changes: bool = True


def remedy_parts(remedy: str, *, may_change: bool) -> list[str | Code | Action]:
    """Returns the parts of a remedy. A command stays one if no page does the same, or the user may not open that."""
    parts: list[str | Code | Action] = []
    for part in worded(remedy).parts:
        action = _action(_words(part.text)) if isinstance(part, Code) else None
        if action is None or (action.changes and not may_change):
            parts.append(part)
            continue
        # A button's label is a verb itself.
        if parts and isinstance(parts[-1], str):
            parts[-1] = parts[-1].removesuffix("run ")
        parts.append(action)
    return parts


def _words(code: str) -> list[str]:
    """Returns the words of a command for the request's database; none for any other code."""
    database = current.database()
    ending = f" --database {database}" if database else ""
    # shlex would misread the escapes of `shell_word`.
    if not (code.startswith("relay ") and code.endswith(ending)) or "$'" in code:
        return []
    try:
        return shlex.split(code.removesuffix(ending))[1:]
    except ValueError:
        return []


def _action(words: list[str]) -> Action | None:
    action = None
    match words:
        case [group, verb, "--destination", name] if (group, verb) in _CHANGES:
            label, path = _CHANGES[group, verb]
            action = Action(label, f"{path}?{urlencode({'destination': name})}")
        case ["job", "cancel", "--unrouted"]:
            action = Action("Cancel jobs…", "/jobs/cancel?all=1&status=unrouted")
        case ["route"]:
            action = Action("Route unrouted jobs…", "/route")
        case ["resume", name]:
            action = Action("Resume…", f"/destinations/{quote(name, safe='')}/resume")
        case ["resume", name, "--now"]:
            action = Action("Send now…", f"/destinations/{quote(name, safe='')}/resume?now=1")
        case ["ping", name] if current.is_configured(name):
            action = Action("Test delivery…", f"/destinations/{quote(name, safe='')}/ping")
        case ["job", "show", job_id] if job_id.isdecimal():
            action = Action(f"job {job_id}", f"/jobs/{job_id}#response", changes=False)
        case ["job", "list", "--destination", name]:
            action = Action("the list of jobs", jobs_path(destination=name, status="waiting"), changes=False)
        case ["endpoint", "list", "--state", "failing"]:
            action = Action("the list of failing endpoints", CENSUS_PATHS["failing"], changes=False)
    return action
