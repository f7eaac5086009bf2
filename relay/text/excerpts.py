"""One-line previews of untrusted text, such as a response body."""

from relay.text.escaping import escape_control_chars


def excerpt(text: str, limit: int = 120) -> str:
    """Returns one line of at most `limit` characters, with whitespace collapsed and control characters spelled out.

    The result is plain text, so a page must still escape it as HTML.
    """
    line = escape_control_chars(" ".join(text.split())[: limit + 1])
    return line if len(line) <= limit else f"{line[: limit - 1].rstrip()}…"
