"""Builds the links and commands that lead from a filtered list to a bulk action.

If a link or command omitted one of the list's filters, the action would select more jobs than the list showed. Each
function therefore lists the filters that it supports, and returns None if any other filter is set.
"""

from collections.abc import Mapping
from urllib.parse import urlencode

from relay.operator.jobs.dead_groups import DeadGroup
from relay.text.commands import shell_quote
from relay.text.times import TimeRange
from relay.web.admin.links import dead_path

Filters = Mapping[str, str]

# The job list filters that carry over to the dead-letter list. `since` and `until` do not: the job list applies them to
# the creation time, and the dead-letter list to the time of the final failure.
_DEAD_LETTER_FILTERS = {"destination", "tenant", "topic", "entity", "error", "exact_error"}
_COMMON_OPTIONS = {"destination", "tenant", "topic", "entity", "since", "until"}
# For each CLI command, the filters that it supports as options with the same name and meaning.
_COMMAND_OPTIONS = {
    "dead redrive": {*_COMMON_OPTIONS, "error", "exact_error"},
    "dead discard": {*_COMMON_OPTIONS, "error", "exact_error"},
    "job retry": {*_COMMON_OPTIONS, "error"},
    "job cancel": _COMMON_OPTIONS,
    "route": {"topic"},
}
# For each command, the `status` filter values that can safely be dropped, because they already cover every job that the
# command can change.
_COMMAND_STATUSES = {"job retry": {"waiting", "pending"}, "job cancel": {"waiting"}}


def with_absolute_times(filters: Filters, time_range: TimeRange | None) -> dict[str, str]:
    """Sets `since` and `until` to the absolute times in `time_range`, because a relative age such as `1h` drifts."""
    bounds = {"since": time_range.since, "until": time_range.until} if time_range else {}
    return {**filters, **{name: at.isoformat() for name, at in bounds.items() if at is not None}}


def dead_letters_link(job_filters: Filters) -> str | None:
    """Returns the dead-letter list's path with a job list's filters, or None if a filter is unsupported there."""
    filters = _required_filters(job_filters, {"dead"})
    return dead_path(**filters) if filters.keys() <= _DEAD_LETTER_FILTERS else None


def route_link(job_filters: Filters) -> str | None:
    """Returns the routing page's path with a job list's filters, or None if a filter is unsupported there."""
    filters = _required_filters(job_filters, {"unrouted"})
    return f"/route?{urlencode(filters)}".removesuffix("?") if filters.keys() <= _COMMAND_OPTIONS["route"] else None


def group_filters(filters: Filters, group: DeadGroup) -> dict[str, str] | None:
    """Returns the filters that select exactly this group of dead letters, or None if filters cannot express it."""
    exact = {"destination": group.destination, "topic": group.topic, "exact_error": group.error}
    # A topic that ends in `*` would be read as a pattern, and the dashboard trims filters and ignores empty ones.
    if group.topic.endswith("*") or any(not value or value != value.strip() for value in exact.values()):
        return None
    return {**filters, **exact}


def bulk_command(command: str, list_filters: Filters) -> str | None:
    """Returns a CLI command such as `relay job retry` with the filters as options, or None if it cannot take them."""
    filters, flags = _required_filters(list_filters, _COMMAND_STATUSES.get(command, set())), []
    if command == "job cancel" and filters.get("status") == "unrouted" and "destination" not in filters:
        del filters["status"]
        flags = ["--unrouted"]
    if command not in _COMMAND_OPTIONS or not filters.keys() <= _COMMAND_OPTIONS[command]:
        return None
    flags += [f"--{name.replace('_', '-')} {shell_quote(value)}" for name, value in filters.items()]
    if not flags and command == "job cancel":  # `relay job cancel` requires at least one filter
        return None
    return " ".join(["relay", command, *(flags or ([] if command == "route" else ["--all"]))])


def _required_filters(filters: Filters, implied_statuses: set[str]) -> dict[str, str]:
    """Returns the filters without `sort`, and without `status` if its value is in `implied_statuses`."""
    return {
        name: value
        for name, value in filters.items()
        if name != "sort" and not (name == "status" and value in implied_statuses)
    }
