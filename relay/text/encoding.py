"""Detects whether a text file was saved as UTF-8, UTF-16 or UTF-32."""

import codecs
import re

BOM = "\ufeff"
# The UTF-32LE byte order mark starts with the UTF-16LE mark, so UTF-32 must be checked first.
_BYTE_ORDER_MARKS = {
    codecs.BOM_UTF32_LE: "UTF-32LE",
    codecs.BOM_UTF32_BE: "UTF-32BE",
    codecs.BOM_UTF16_LE: "UTF-16LE",
    codecs.BOM_UTF16_BE: "UTF-16BE",
}
# Without a byte order mark, UTF-16 is recognized by leading ASCII characters, each of which includes a NUL byte.
_PATTERNS_WITHOUT_BOM = {re.compile(rb"([\t-~]\0){4}"): "UTF-16LE", re.compile(rb"(\0[\t-~]){4}"): "UTF-16BE"}


def detect_encoding(data: bytes) -> str:
    """Returns the encoding of a text file: UTF-8, unless the first bytes indicate UTF-16 or UTF-32.

    Decoding with the returned encoding keeps any byte order mark, as the character `BOM`.
    """
    marked = (name for mark, name in _BYTE_ORDER_MARKS.items() if data.startswith(mark))
    unmarked = (name for pattern, name in _PATTERNS_WITHOUT_BOM.items() if pattern.match(data))
    return next(marked, None) or next(unmarked, "UTF-8")
