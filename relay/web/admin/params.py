"""Parses query and form parameters. Raises HTTPException 400 with a message for invalid ones."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import TypeVar, cast

from starlette.exceptions import HTTPException

from relay.model.delivery import MAX_ID
from relay.model.discard import ALL_REASONS
from relay.operator.jobs.search.cursor import Cursor, Position, parse_cursor
from relay.operator.jobs.search.query import DUE_FILTERS, SORTS, STATUS_FILTERS, JobQuery
from relay.operator.jobs.selection import Selection
from relay.text.times import parse_duration, parse_time

#: The query parameters that filter dead letters. JOB_FILTERS extends them for the job list and its bulk actions.
DEAD_FILTERS = ("destination", "tenant", "topic", "entity", "since", "until", "error", "exact_error")
JOB_FILTERS = ("status", *DEAD_FILTERS, "key", "payload", "sort", "discard_reason", "due")

_Choice = TypeVar("_Choice", bound=str)


def get_text(given: Mapping[str, str], name: str) -> str | None:
    """Returns the parameter without surrounding blanks; None if nothing is left."""
    found = given.get(name, "").strip()
    if "\0" in found:
        raise HTTPException(400, f"{name}: must not contain a NUL character")
    return found or None


def get_duration_s(given: Mapping[str, str], name: str) -> float | None:
    """Returns a duration such as 2h in seconds; None without it."""
    found = get_text(given, name)
    try:
        return parse_duration(found) if found else None
    except ValueError as error:
        raise HTTPException(400, f"{name}: {error}") from error


def get_filters(given: Mapping[str, str], names: Sequence[str] = DEAD_FILTERS) -> dict[str, str]:
    """Returns the filters that are not empty."""
    return {name: found for name in names if (found := get_text(given, name))}


def get_choice(filters: Mapping[str, str], name: str, choices: Collection[_Choice]) -> _Choice | None:
    """Returns a filter that is one of `choices`; None without it."""
    found = filters.get(name)
    if found is not None and found not in choices:
        raise HTTPException(400, f"{name}: {found[:40]!r} is none of {', '.join(choices)}")
    return cast("_Choice | None", found)


def parse_selection(filters: Mapping[str, str]) -> Selection:
    """Parses the filters that job lists, counts, dead letters and replays share. `parse_job_query` parses the rest."""
    try:
        since = parse_time(filters["since"]) if "since" in filters else None
        until = parse_time(filters["until"], end=True) if "until" in filters else None
    except (ValueError, OverflowError) as error:
        raise HTTPException(400, str(error)) from error
    return Selection(
        destination=filters.get("destination"),
        tenant=filters.get("tenant"),
        topic=filters.get("topic"),
        entity_key=filters.get("entity"),
        since=since,
        until=until,
        error=filters.get("error"),
        exact_error=filters.get("exact_error"),
        discard_reason=get_choice(filters, "discard_reason", ALL_REASONS),
    )


def parse_job_query(filters: Mapping[str, str]) -> JobQuery:
    """Returns the query for the filters in JOB_FILTERS."""
    return JobQuery(
        replace(parse_selection(filters), idempotency_key=filters.get("key")),
        status=get_choice(filters, "status", STATUS_FILTERS),
        due=get_choice(filters, "due", DUE_FILTERS),
        payload=filters.get("payload"),
        sort=get_choice(filters, "sort", SORTS),
    )


def parse_int(digits: str, name: str, largest: int = MAX_ID) -> int:
    """Returns an integer from 1 to `largest`."""
    if not (digits.isascii() and digits.isdecimal() and len(digits) < 20 and 1 <= int(digits) <= largest):
        raise HTTPException(400, f"{name}: {digits[:40]!r} is not an integer from 1 to {largest}")
    return int(digits)


def get_cursor(given: Mapping[str, str]) -> Cursor | None:
    """Returns the position in the parameter `cursor`."""
    found = get_text(given, "cursor")
    try:
        return parse_cursor(found) if found else None
    except ValueError as error:
        raise HTTPException(400, f"cursor: {error}") from error


def parse_position(given: Mapping[str, str]) -> Position | None:
    """Returns the position that `format_position` wrote into the parameter `after`."""
    found = get_text(given, "after")
    if found is None:
        return None
    destination, _, job_id = found.rpartition(":")
    return Position(parse_int(job_id, "after"), destination)


def format_position(after: Position | None) -> str | None:
    """Returns the position as the parameter `after` for the next page."""
    return None if after is None else f"{after.destination}:{after.id}"
