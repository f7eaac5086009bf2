"""The encodings in which editors and shells save text files."""

import codecs
import re

BOM = "\ufeff"
# The mark of UTF-32LE begins with that of UTF-16LE, so UTF-32 comes first.
_MARKS = {
    codecs.BOM_UTF32_LE: "UTF-32LE",
    codecs.BOM_UTF32_BE: "UTF-32BE",
    codecs.BOM_UTF16_LE: "UTF-16LE",
    codecs.BOM_UTF16_BE: "UTF-16BE",
}
# Without a mark, UTF-16 is recognised by ASCII characters at the start: each has one NUL byte.
_UNMARKED = {re.compile(rb"([\t-~]\0){4}"): "UTF-16LE", re.compile(rb"(\0[\t-~]){4}"): "UTF-16BE"}


def detect_encoding(data: bytes) -> str:
    """Return the encoding of a text file: UTF-8, unless its first bytes show UTF-16 or UTF-32.

    Decoding with it keeps a byte order mark, as the character `BOM`.
    """
    marked = (name for mark, name in _MARKS.items() if data.startswith(mark))
    unmarked = (name for pattern, name in _UNMARKED.items() if pattern.match(data))
    return next(marked, None) or next(unmarked, "UTF-8")
