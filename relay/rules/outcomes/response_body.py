"""Prepares a response body for storage: truncates it, redacts credentials, and converts known charsets to UTF-8."""

import codecs
import re
from collections.abc import Iterable
from encodings.aliases import aliases

from relay.model.delivery import Response
from relay.rules.outcomes.redact import redact

#: UTF-16 and ISO-2022-JP can be valid UTF-8, but have NUL bytes and these escape sequences. ANSI colors do not match.
FOREIGN_BYTES = re.compile(rb"\0|\x1b(?:\$|\(I)")
_CHARSET = re.compile(r""";\s*charset\s*=\s*["']?([\w.:-]{1,40})""", re.IGNORECASE | re.ASCII)
# Allowlist of codecs, because the charset name comes from the receiver. Python has codecs that are not charsets, and it
# caches every name that is looked up.
_ALLOWED_CODECS = re.compile(
    r"cp(125[0-8]|866|874|932|949)|iso8859_([2-9]|1[013-6])|koi8_[ru]|euc_(jp|kr)|iso2022_jp|gb18030|big5"
    r"|utf_(16|32)(_[lb]e)?"
)
# Maps a charset to its superset. Servers often declare the former for text that uses characters of the latter.
_SUPERSETS = {"latin_1": "cp1252", "ascii": "cp1252", "shift_jis": "cp932", "gb2312": "gb18030", "gbk": "gb18030"}
# Charset names that servers and browsers use, mapped to the Python codec to use for them.
_WEB_NAMES = {
    "windows_31j": "cp932",
    "x_sjis": "cp932",
    "windows_874": "cp874",
    "tis_620": "cp874",
    "windows_949": "cp949",
    "x_gbk": "gbk",
}


def sanitize_body(response: Response, redactions: Iterable[str]) -> bytes:
    """Returns the redacted body, converted to UTF-8 if it is valid in its declared charset and not already UTF-8."""
    redactions = tuple(redactions)
    # Redact before decoding as well as after, because decoding with the wrong charset would disguise credentials.
    body = redact(response.body, redactions)
    codec = header_codec(response)
    if codec == "utf_8" or is_utf_8(body, is_complete=False):
        return body
    if codec.startswith("utf_") and body != response.body:  # redaction inserted text in another encoding
        return body
    text = _try_decode(body, codec)
    return body if text is None else redact(text.encode(), redactions)


def is_utf_8(body: bytes, *, is_complete: bool) -> bool:
    """Whether to read a body as UTF-8, whatever its declared charset.

    Servers often declare a default charset although the body is UTF-8. Text in another charset is rarely valid UTF-8.
    """
    return not FOREIGN_BYTES.search(body) and _try_decode(body, "utf_8", is_complete=is_complete) is not None


def header_codec(response: Response) -> str:
    """Returns the codec for the charset in Content-Type, or "utf_8" if the charset is missing or unsupported."""
    match = _CHARSET.search(response.headers.get("content-type", ""))
    name = match[1].lower().replace("-", "_") if match else ""
    name = _WEB_NAMES.get(name) or aliases.get(name, name)
    name = _SUPERSETS.get(name, name)
    return name if _ALLOWED_CODECS.fullmatch(name) else "utf_8"


def _try_decode(body: bytes, codec: str, *, is_complete: bool = False) -> str | None:
    """Decodes `body`, or returns None if it is invalid. An incomplete body may end inside a character."""
    try:
        return codecs.getincrementaldecoder(codec)().decode(body, final=is_complete)
    except UnicodeError, LookupError, OSError:  # importing a codec on first use needs a file descriptor
        return None
