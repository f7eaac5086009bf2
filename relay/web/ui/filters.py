"""How pages show texts, times, durations and counts. A missing value is a dash."""

import re
from collections.abc import Callable
from datetime import UTC, datetime

from markupsafe import Markup, escape

from relay.text import times
from relay.text.counts import pluralize
from relay.text.escaping import escape_control_chars

_MISSING = "–"
_UNITS = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))
# The clocks of the database and of this process may differ by a few seconds.
_JUST_NOW_S = 5
_LONGEST_PART = 30
# A carriage return is spelled out unless it is part of a line break.
_BETWEEN_BREAKS = re.compile(r"(?:[^\t\r\n]+|\r(?!\n))+")


def display_text(value: object) -> str:
    """Returns any value that a template prints, with its control characters spelled out. Markup stays as it is."""
    return value if isinstance(value, Markup) else escape_control_chars(str(value))


def multiline(text: str) -> Markup:
    """Like `shown`, for a <pre> element: keeps line breaks and tabs."""
    return (
        text
        if isinstance(text, Markup)
        else escape(_BETWEEN_BREAKS.sub(lambda found: escape_control_chars(found[0]), text))
    )


def verbatim(value: object) -> Markup:
    """Returns the value of a form's field with nothing spelled out, because the browser sends it back."""
    return escape(value)


def utc_time(at: datetime | None) -> str:
    """Returns a time in UTC, to the second."""
    return _MISSING if at is None else times.format_time(at)


def absolute(at: datetime | None) -> str:
    """Returns a <time> element with the time in UTC."""
    if at is None:
        return _MISSING
    return Markup('<time datetime="{}">{}</time>').format(at.isoformat(), utc_time(at))


def relative(at: datetime | None, now: datetime | None = None) -> str:
    """Returns a <time> element such as `5 min ago` or `in 2 h`, with the time in UTC as its tooltip."""
    if at is None or at in {times.EARLIEST, times.LATEST}:
        return utc_time(at)
    distance = _distance(((now or datetime.now(UTC)) - at).total_seconds())
    return Markup('<time datetime="{}" title="{}">{}</time>').format(at.isoformat(), utc_time(at), distance)


def _distance(age_s: float) -> str:
    if abs(age_s) < _JUST_NOW_S:
        return "just now"
    amount = next(f"{int(abs(age_s) // unit_s):,} {unit}" for unit_s, unit in _UNITS if abs(age_s) >= unit_s)
    return f"{amount} ago" if age_s > 0 else f"in {amount}"


def duration(seconds: float | None) -> str:
    """Returns a duration in its two largest units; below a second, in milliseconds."""
    if seconds is None:
        return _MISSING
    return f"{seconds * 1000:.0f} ms" if 0 < seconds < 1 else times.format_duration(seconds)


def count(number: int | None, cap: int | None = None) -> str:
    """Returns a number with separators, and with a plus sign if counting stopped at `cap`."""
    if number is None:
        return _MISSING
    return f"{number:,}+" if cap is not None and number >= cap else f"{number:,}"


def abbreviate(key: str) -> str:
    """Returns a key without the middle of each long part between slashes, such as a UUID."""
    return "/".join(part if len(part) <= _LONGEST_PART else f"{part[:6]}…{part[-4:]}" for part in key.split("/"))


FILTERS: dict[str, Callable[..., str]] = {
    "utc_time": utc_time,
    "absolute": absolute,
    "relative": relative,
    "duration": duration,
    "count": count,
    "pluralize": pluralize,
    "abbreviate": abbreviate,
    "multiline": multiline,
    "verbatim": verbatim,
}
