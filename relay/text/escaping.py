"""How foreign text appears in messages, so that neither a terminal nor a browser interprets any of it."""

import json
import re

# JSON text has the controls below a space only as white space between its values.
_DELETE_OR_NOT_ASCII = re.compile(r"[^\x00-\x7e]+")
_NOT_PLAIN = re.compile(r"[^ -~]+")
# Controls, and what changes the direction of text or takes no space. Joiners and the spaces of other scripts are
# ordinary text on a page.
_CONTROLS = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff]+")
_QUOTED_IN_SQL = re.compile(r"""(?:"[^"]*")+|E?(?:'[^']*')+""")


def printable(text: str) -> str:
    """Returns foreign text as one line, without characters that a terminal would interpret."""
    return text if text.isprintable() else _NOT_PLAIN.sub(_escaped_run, text)


def escape_control_chars(text: str) -> str:
    """Returns foreign text for a page, with its control and bidirectional characters as `escaped` writes them."""
    return text if text.isprintable() else _CONTROLS.sub(_escaped_run, text)


def _escaped_run(found: re.Match[str]) -> str:
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in found[0])


def printable_sql(quoted: str) -> str:
    """Returns names or texts that PostgreSQL has quoted, in an equivalent form that `escaped` leaves alone."""
    return _QUOTED_IN_SQL.sub(_sql_escaped, quoted)


def _sql_escaped(found: re.Match[str]) -> str:
    if (text := found[0]).isprintable():
        return text
    if text.startswith('"'):
        return "U&" + "".join(c if c.isprintable() else f"\\+{ord(c):06X}" for c in text.replace("\\", "\\\\"))
    # quote_literal has doubled each backslash.
    return "E" + "".join(c if c.isprintable() else f"\\U{ord(c):08X}" for c in text.removeprefix("E"))


def printable_json(text: str) -> str:
    """Returns JSON text of the same value, with \\uXXXX for each character that a terminal would interpret or hide."""
    if (text.isascii() and "\x7f" not in text) or text.isprintable():
        return text
    return _DELETE_OR_NOT_ASCII.sub(_json_escaped, text)


def _json_escaped(found: re.Match[str]) -> str:
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in found[0])
