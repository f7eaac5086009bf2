"""Parses the times and durations that operators enter, and formats them for messages."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal

from relay.text.durations import parse_duration_s

# PostgreSQL stores years that Python cannot represent. These two values replace any time that is before or after
# Python's range.
EARLIEST, LATEST = datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)

_MAX_AGE = timedelta(days=36_500)
_MAX_DURATION = timedelta(days=9_999)

# An ISO 8601 date with an optional zone but no time. `fromisoformat` would parse the zone "+02:00" as a time of day.
_DATE = re.compile(r"(?P<date>\d{4}-?\d\d-?\d\d)(?P<zone>Z|[+-]\d\d(:?\d\d)?)?")


@dataclass(frozen=True, slots=True)
class TimeRange:
    """The resolved values of `since` and `until`. Both ends are inclusive, and None leaves an end open."""

    since: datetime | None
    until: datetime | None

    @property
    def text(self) -> str:
        """The range as text for a message, such as `since 2026-01-31 00:00:00Z`."""
        if self.since is None or self.until is None:
            return f"since {format_time(self.since)}" if self.since else f"until {format_time(self.until)}"
        empty = ", which is empty: it ends before it begins" if self.until < self.since else ""
        return f"from {format_time(self.since)} to {format_time(self.until)}{empty}"


def parse_time(text: str, *, end: bool = False) -> datetime | timedelta:
    """Parses an ISO 8601 time (UTC unless it includes a zone), or an age such as 30m, 2h or 7d.

    A date without a time means the start of that day, or the end of that day if `end` is true. Raises ValueError with a
    message for the operator.
    """
    if (age_s := parse_duration_s(text)) is not None:
        if age_s > _MAX_AGE.total_seconds():
            raise ValueError(f"{text!r} is more than {_MAX_AGE.days} days ago")
        return timedelta(seconds=age_s)
    try:
        time = datetime.fromisoformat(_with_time_of_day(text, end=end))
    except ValueError:
        raise ValueError(
            f"{text!r} is neither a time such as 2026-01-31T08:00Z nor an age such as 30m, 2h, 7d"
        ) from None
    # Clamp first, because a zone offset can push the UTC time outside the range that Python supports.
    return min(max(time if time.tzinfo else time.replace(tzinfo=UTC), EARLIEST), LATEST).astimezone(UTC)


def _with_time_of_day(text: str, *, end: bool) -> str:
    """Extends a bare date to its first or last microsecond (PostgreSQL's resolution). Other text is unchanged."""
    if "W" in text:  # `fromisoformat` reads a week as its first instant, which is wrong for the end of a range
        raise ValueError("ISO weeks are not supported")
    if not (match := _DATE.fullmatch(text)):
        return text
    return f"{match['date']}T{'23:59:59.999999' if end else '00:00'}{match['zone'] or ''}"


def parse_duration(text: str) -> float:
    """Parses a duration such as 30m, 2h or 7d. Returns seconds. Raises ValueError with a message for the operator."""
    seconds = parse_duration_s(text)
    if seconds is None or seconds > _MAX_DURATION.total_seconds():
        raise ValueError(f"{text!r} is not a duration such as 30m, 2h, 7d")
    return seconds


def format_time(at: datetime | None) -> str:
    """Returns a time as logs show it: in UTC, to the second."""
    if at is None:
        return "an unknown time"
    if at in {EARLIEST, LATEST}:
        return "a time before the year 1" if at == EARLIEST else "a time after the year 9999"
    return f"{at.astimezone(UTC):%Y-%m-%d %H:%M:%SZ}"


def format_duration(seconds: float) -> str:
    """Rounds a measured duration to its two largest units, such as `1 h 20 min`. Settings use `exact_duration`."""
    whole = round(seconds)
    for unit_s, unit, part_s, part in ((86_400, "d", 3_600, "h"), (3_600, "h", 60, "min"), (60, "min", 1, "s")):
        if whole >= unit_s:
            rest = whole % unit_s // part_s
            return f"{whole // unit_s} {unit} {rest} {part}" if rest else f"{whole // unit_s} {unit}"
    return f"{whole} s"


def exact_duration(seconds: float) -> str:
    """Returns a configured duration without rounding, such as `250 ms`, `2.5 s` or `1 h 1 min 1 s`."""
    rest, parts = Decimal(f"{seconds:.15g}"), []
    if 0 < rest < 1:
        return f"{(rest * 1000).normalize():f} ms"
    for unit_s, unit in ((86_400, "d"), (3_600, "h"), (60, "min")):
        if whole := int(rest) // unit_s:
            parts.append(f"{whole} {unit}")
            rest -= whole * unit_s
    return " ".join([*parts, f"{rest.normalize():f} s"] if rest or not parts else parts)
