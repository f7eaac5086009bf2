"""Template filters that turn stored values into the dashboard's labels. No I/O."""

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime

from markupsafe import Markup

from relay.operator.timeline.wording import format_elapsed
from relay.rules.outcomes.classify import BODY_CHECK_MARKER
from relay.text import times
from relay.text.counts import exact_number
from relay.text.messages import InlineCode, Message
from relay.text.values import format_value
from relay.web.ui.filters import display_text, utc_time

_AUDIT_LABELS = {"why": "Reason", "was": "Previous status", "now": "Immediately", "marked": "Marked as a redrive"}
_CODE_OR_TIME = re.compile(r"(`[^`]+`|\d{4}-\d\d-\d\d \d\d:\d\d:\d\dZ)")
_CODE = Markup("<code>{}</code>")


def capitalize_first(text: str) -> str:
    """Capitalizes the first word, unless it looks like a name such as `order.paid`."""
    return text[:1].upper() + text[1:] if text.partition(" ")[0].rstrip(":;,.").isalpha() else text


def label(name: str) -> str:
    """Turns a snake_case name into a label: `discard_reason` becomes `Discard reason`."""
    return name.replace("_", " ").capitalize()


def strip_status(error: str, status: int | None) -> str:
    """Removes the HTTP status from the start of an error, for display next to a status badge."""
    if status and BODY_CHECK_MARKER in error:
        return error[error.index(BODY_CHECK_MARKER) :].removeprefix(", but ")
    return error.removeprefix("answered ").removeprefix(f"{status}").lstrip(" ,:") if status else error


def timestamp(at: datetime | None, same_day_as: datetime | None = None) -> str:
    """Returns a <time> element such as `2 Jan, 08:51:39` in UTC. Omits the date if `same_day_as` has the same date."""
    if at is None or at in {times.EARLIEST, times.LATEST}:
        return utc_time(at)
    utc = at.astimezone(UTC)
    year = "" if utc.year == datetime.now(UTC).year else f" {utc.year}"
    day = "" if same_day_as and same_day_as.astimezone(UTC).date() == utc.date() else f"{utc.day} {utc:%b}{year}, "
    element = Markup('<time datetime="{}" title="{}">{}</time>')
    return element.format(at.isoformat(), times.format_time(at), f"{day}{utc:%H:%M:%S}")


def message_html(text: str) -> Markup:
    """Converts a message written for the CLI to escaped HTML, with code in <code> and timestamps in <time> elements."""
    if isinstance(text, Markup):
        return text
    if isinstance(text, Message):
        return Markup().join(
            _CODE.format(display_text(part.text)) if isinstance(part, InlineCode) else message_html(part)
            for part in text.parts
        )
    parts = _CODE_OR_TIME.split(display_text(text))
    return Markup().join(_style_code_or_time(part) if index % 2 else part for index, part in enumerate(parts))


def _style_code_or_time(part: str) -> str:
    # Plain text may contain user input, so only a single identifier is styled as code, never a whole command.
    if part.strip("`").isidentifier():
        return _CODE.format(part.strip("`"))
    with suppress(ValueError):
        return timestamp(datetime.fromisoformat(part))
    return part


def audit_details(detail: Mapping[str, object]) -> str:
    """Returns the details of an audit log entry, with the reason first and without unset options."""
    return " · ".join(
        (_AUDIT_LABELS.get(name) or label(name)) + ("" if value is True else f": {_format_detail(value)}")
        for name, value in sorted(detail.items(), key=lambda item: (item[0] != "why", item[0]))
        if value is not None and value is not False
    )


def _format_detail(value: object) -> str:
    return ", ".join(map(format_value, value)) if isinstance(value, list) and value else format_value(value)


FILTERS: dict[str, Callable[..., str]] = {
    "audit_details": audit_details,
    "capitalize_first": capitalize_first,
    "elapsed": format_elapsed,
    "exact_duration": times.exact_duration,
    "exact_number": exact_number,
    "label": label,
    "message_html": message_html,
    "timestamp": timestamp,
    "strip_status": strip_status,
}
