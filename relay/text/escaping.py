"""Escapes control characters in untrusted text, so that terminals and browsers do not interpret them."""

import json
import re

# Characters below U+0020 need no escaping here, because valid JSON contains them only as whitespace between values.
_DELETE_OR_NOT_ASCII = re.compile(r"[^\x00-\x7e]+")
_NOT_PRINTABLE_ASCII = re.compile(r"[^ -~]+")
# Control, bidirectional and zero-width characters. Joiners and non-ASCII spaces are left out, because they are ordinary
# text on a web page.
_CONTROLS = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff]+")
_QUOTED_IN_SQL = re.compile(r"""(?:"[^"]*")+|E?(?:'[^']*')+""")


def printable(text: str) -> str:
    """Returns untrusted text as one line, escaping any characters that a terminal would interpret."""
    return text if text.isprintable() else _NOT_PRINTABLE_ASCII.sub(_escape_match, text)


def escape_control_chars(text: str) -> str:
    """Escapes control and bidirectional characters for display on a web page, in the same format as `printable`."""
    return text if text.isprintable() else _CONTROLS.sub(_escape_match, text)


def _escape_match(match: re.Match[str]) -> str:
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in match[0])


def quote_literal(text: str) -> str:
    """Quotes text as PostgreSQL's function of this name does, for SQL that cannot have parameters."""
    quoted = "'" + text.replace("'", "''").replace("\\", "\\\\") + "'"
    return f"E{quoted}" if "\\" in text else quoted


def printable_sql(quoted: str) -> str:
    """Rewrites quoted SQL identifiers and literals with Unicode escapes, so that they are printable and still valid."""
    return _QUOTED_IN_SQL.sub(_escape_sql_match, quoted)


def _escape_sql_match(match: re.Match[str]) -> str:
    if (text := match[0]).isprintable():
        return text
    if text.startswith('"'):
        return "U&" + "".join(c if c.isprintable() else f"\\+{ord(c):06X}" for c in text.replace("\\", "\\\\"))
    # quote_literal has already doubled each backslash.
    return "E" + "".join(c if c.isprintable() else f"\\U{ord(c):08X}" for c in text.removeprefix("E"))


def printable_json(text: str) -> str:
    """Returns equivalent JSON text, with \\uXXXX for each character that a terminal would interpret or hide."""
    if (text.isascii() and "\x7f" not in text) or text.isprintable():
        return text
    return _DELETE_OR_NOT_ASCII.sub(_escape_json_match, text)


def _escape_json_match(match: re.Match[str]) -> str:
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in match[0])
