"""One-line previews of untrusted text, such as a response body."""

import re
from http import HTTPStatus

from relay.text.escaping import escape_control_chars
from relay.text.html_text import is_html, read_page
from relay.text.json_errors import find_errors

_MAX_INPUT_CHARS = 4_096
# Messages that say no more than the status code that is displayed with the excerpt.
_GENERIC = frozenset({"", "error", "no message available", *(status.phrase.lower() for status in HTTPStatus)})
_WORD = re.compile(r"\w+")


def excerpt(text: str, limit: int = 120) -> str:
    """Returns one line of at most `limit` characters, with whitespace collapsed and control characters spelled out.

    The result is plain text, so a page must still escape it as HTML.
    """
    line = escape_control_chars(" ".join(text.split())[: limit + 1])
    return line if len(line) <= limit else f"{line[: limit - 1].rstrip()}…"


def response_excerpt(body: str, *, is_failure: bool) -> str:
    """Returns an `excerpt` of an HTML page's visible text, of a JSON error's messages, or else of the body itself.

    Successful JSON is not searched, because its `title` or `message` is usually just a field of the created record.
    """
    body = body[:_MAX_INPUT_CHARS].removeprefix("\ufeff").lstrip()
    if is_html(body):
        lines = _page_lines(body)
        if lines and all(line == "…" for line in lines):  # every word was omitted as a possible credential
            lines = [body]
    elif is_failure and body.startswith(("{", "[")):
        lines = _error_lines(body) or [body]
    else:
        lines = [body]
    return excerpt(" · ".join(dict.fromkeys(lines)))


def _page_lines(page: str) -> list[str]:
    title, lines = read_page(page)
    if not lines:  # styles and scripts can fill the whole stored part of a page
        return [title]
    if lines[0] == "Whitelabel Error Page":
        # Spring Boot's heading, explanation and date would fill the excerpt. The status and any message follow them.
        return lines[4:] or lines[3:] or lines
    return lines if title.lower() in _GENERIC or _is_repeated(title, lines[0]) else [title, *lines]


def _is_repeated(title: str, heading: str) -> bool:
    """Returns true if most words of the title are also in the heading."""
    words = set(_WORD.findall(title.lower()))
    return 2 * len(words.intersection(_WORD.findall(heading.lower()))) > len(words)


def _error_lines(body: str) -> list[str]:
    errors = find_errors(body)
    if specific := [message for message in errors.messages if message.lower() not in _GENERIC]:
        return specific + errors.codes
    # Next to a message such as "Bad Request", an unrecognized field probably holds the cause, so show the JSON.
    generic = [] if errors.has_other_text else errors.messages
    return [line for line in errors.exceptions or errors.codes or generic if line]
