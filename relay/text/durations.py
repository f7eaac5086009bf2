"""How people write durations: `30s`, `1h30m`, `1.5 hours`. The chart has the same rule in templates/_config.tpl."""

import re

# Only in lower case, since `M` may mean months.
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
    """Return the seconds of a duration, in which every number has a unit; or None if the text is not one."""
    if not re.fullmatch(DURATION_PATTERN, text.strip()):
        return None
    return sum(float(number) * _UNITS_MS[unit] for number, unit in re.findall(_PART, text)) / 1_000
