"""Prepares a response body for storage: truncates it, redacts credentials, and converts known charsets to UTF-8."""

import functools
import re
from collections.abc import Iterable
from encodings.aliases import aliases

import webencodings

from relay.model.delivery import Response
from relay.rules.outcomes.redact import PLACEHOLDER, redact

#: UTF-16 and ISO-2022-JP can be valid UTF-8, but have NUL bytes and these escape sequences. ANSI colors do not match.
FOREIGN_BYTES = re.compile(rb"\0|\x1b(?:\$|\(I)")
_CHARSET = re.compile(r""";\s*charset\s*=\s*["']?([\w.:-]{1,40})""", re.IGNORECASE | re.ASCII)


def sanitize_body(response: Response, redactions: Iterable[str]) -> bytes:
    """Returns the redacted body, converted from its declared WHATWG charset unless it is already UTF-8."""
    redactions = tuple(redactions)
    # Redact before decoding as well as after, because decoding with the wrong charset would disguise credentials.
    body = redact(response.body, redactions)
    try:
        encoding = header_encoding(response)
    except LookupError, OSError:  # importing a codec on first use needs a file descriptor
        encoding = None
    # Servers often declare a default charset although the body is UTF-8. Text in another charset is rarely valid UTF-8.
    is_utf_8 = "\ufffd" not in body.decode(errors="replace")[:-1] and not FOREIGN_BYTES.search(body)
    if encoding is webencodings.UTF8 or is_utf_8:
        return body
    # A non-ASCII credential can be found only in correctly decoded text. Without such text, the whole body is withheld.
    needs_text = not all(map(str.isascii, redactions))
    if encoding is None:
        return PLACEHOLDER if needs_text else body
    text, encoding = webencodings.decode(body, encoding)
    if encoding.name.startswith("utf-16") and body != response.body:  # redaction inserted text in another encoding
        return PLACEHOLDER if needs_text else body
    # The body may be truncated inside a character. `redact` finds a truncated credential only at the very end.
    text = text.removesuffix("\ufffd")
    return PLACEHOLDER if needs_text and "\ufffd" in text else redact(text.encode(), redactions)


def header_encoding(response: Response) -> webencodings.Encoding | None:
    """Returns the encoding that Content-Type declares, which defaults to UTF-8. Returns None for an unknown charset."""
    match = _CHARSET.search(response.headers.get("content-type", ""))
    name = match[1] if match else "utf-8"
    encoding = webencodings.lookup(name) or webencodings.lookup(_labels_by_codec().get(_codec_name(name), ""))
    # The standard maps unsupported charsets such as ISO-2022-KR to "replacement", which discards even ASCII text.
    return None if encoding and encoding.name == "replacement" else encoding


@functools.cache
def _labels_by_codec() -> dict[str, str]:
    """Lets a server use another name of a standard encoding, such as latin-1 or cp932, without failing its checks."""
    return {_codec_name(label): label for label in webencodings.LABELS}


def _codec_name(charset: str) -> str:
    name = charset.lower().replace("-", "_")
    return aliases.get(name, name)
