"""Extracts the visible text of an HTML page, which may be truncated anywhere.

`html.parser` is not used, because it takes quadratic time on malformed input in some supported Python versions.
"""

import html
import re

from relay.text.split_words import SPLIT, mark_escape, omit_split_words

#: Matches a comment, an element whose content is not part of the message, or a tag. Each alternative also ends at the
#: end of the input, so a search never backtracks.
MARKUP = (
    r"(?is:<!--.*?(?:-->|\Z)"
    r"|<(?P<hidden>script|style|svg(?![^>]*+(?<=/)>)|template|noscript|nav)[\s>].*?(?:</(?P=hidden)\s*+>|\Z)"
    r"""|<(?=[a-z/!?]|\Z)/?(?P<tag>[a-z0-9]*+)(?:=\s*+"[^"]*+"?|=\s*+'[^']*+'?|[^>])*+>?)"""
)
#: Matches a character reference. Redaction uses the same pattern, so it has searched everything that is decoded here.
ENTITY = r"&#?[0-9A-Za-z]{1,8};"

_MARKUP = re.compile(MARKUP, re.ASCII)
_ENTITY = re.compile(ENTITY)
# `<Body>` is excluded, because it is an element of SOAP.
_HTML_TAG = re.compile(r"<(?:!doctype html|html|head|(?-i:body|BODY)|h[1-3]|div|p|pre|br)[\s/>]", re.IGNORECASE)
_BLOCK_TAG = re.compile(
    "h[1-6r]|p|br|div|pre|center|body|title|header|footer|main|section|article|address|blockquote|form|table|tr|li|d[dt]"
)
_CELL_TAGS = ("td", "th")


def is_html(text: str) -> bool:
    """Returns false for XML, whose element names and attributes are part of its message."""
    return text.startswith("<") and _HTML_TAG.search(text) is not None


def read_page(page: str) -> tuple[str, list[str]]:
    """Returns the page's title and its nonempty lines of visible text."""
    title: list[str] = []
    blocks: list[list[str]] = [[]]
    current, position = blocks[0], 0
    for match in _MARKUP.finditer(page):
        text, tag, position = page[position : match.start()], (match["tag"] or "").lower(), match.end()
        current.append(text)
        if tag == "title" and not title:
            current = title
        elif _BLOCK_TAG.fullmatch(tag):
            blocks.append(current := [])
        else:
            current.append(" " if tag in _CELL_TAGS or text.endswith(":") else SPLIT)
    current.append(page[position:])
    return _decode(title), [line for block in blocks if (line := _decode(block))]


def _decode(parts: list[str]) -> str:
    text = _ENTITY.sub(lambda entity: mark_escape(html.unescape(entity[0])), "".join(parts))
    return " ".join(omit_split_words(text).split())
