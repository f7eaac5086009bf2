"""Parses durations such as `30s`, `1h30m` and `1.5 hours`. The Helm chart's templates/_config.tpl does the same."""

import re

# Units must be lowercase, because `M` could mean months.
_UNITS_MS = {
    "ms": 1,
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1_000),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60_000),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3_600_000),
    **dict.fromkeys(("d", "day", "days"), 86_400_000),
    **dict.fromkeys(("w", "week", "weeks"), 604_800_000),
}
_PART = rf"([0-9]{{1,12}}(?:\.[0-9]{{1,9}})?)\s?({'|'.join(sorted(_UNITS_MS, key=len, reverse=True))})"
DURATION_PATTERN = rf"(?:{_PART}\s?)+"


def parse_duration_s(text: str) -> float | None:
    """Returns the duration in seconds, or None if the text is not a duration. Every number needs a unit."""
    if not re.fullmatch(DURATION_PATTERN, text.strip()):
        return None
    return sum(float(number) * _UNITS_MS[unit] for number, unit in re.findall(_PART, text)) / 1_000
