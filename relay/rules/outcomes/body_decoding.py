"""Decodes a complete response body for `success_when`, and reports whether the text can be trusted."""

import json
import re
from typing import NamedTuple

from relay.rules.outcomes.response_body import charset_codec, header_codec

# Magic numbers of gzip, zlib and Zstandard. A single-byte charset would decode compressed data without an error.
_COMPRESSED = re.compile(rb"\x1f\x8b|\x78[\x01\x9c\xda]|\x28\xb5\x2f\xfd")
_CONTROL = re.compile(r"[\x00-\x08\x0e-\x1f]")
# A charset in an XML prolog or an HTML meta tag. It is never used to decode, only to cast doubt on Content-Type.
_INLINE_CHARSET = re.compile(rb"""(?:encoding|charset)\s*=\s*["']?([\w.:-]{1,40})""", re.IGNORECASE)


class DecodedBody(NamedTuple):
    """The text of a body. Unless `is_exact` is true, the text may lack something that the receiver wrote."""

    text: str
    is_exact: bool


def decode_body(body: bytes, content_type: str) -> DecodedBody | None:
    """Decodes a body, replacing invalid bytes. Returns None if the body is binary."""
    codec: str = json.detect_encoding(body)  # UTF-8, UTF-16 or UTF-32, as in `json.loads`
    # Servers often declare a default charset for UTF-8 text. Believing them would hide a non-ASCII error message.
    if codec == "utf-8" and (body.isascii() or not _is_valid(body, codec)):
        codec = header_codec(content_type) or codec
    try:
        text = body.decode(codec, "replace")
    except (LookupError, OSError):  # importing a codec on first use needs a file descriptor
        return None
    is_exact = "\0" not in text and _is_valid(body, codec) and _is_plausible(body, codec, text)
    text = text.lstrip("\ufeff").removesuffix("\0")  # servers written in C can send the string terminator
    is_binary = _COMPRESSED.match(body) or (not is_exact and _CONTROL.search(text))
    return None if is_binary else DecodedBody(text, is_exact)


def _is_valid(body: bytes, codec: str) -> bool:
    try:
        body.decode(codec)
    except UnicodeError:
        return False
    return True


def _is_plausible(body: bytes, codec: str, text: str) -> bool:
    """Whether nothing contradicts `codec`. Almost any bytes are valid in UTF-16 or a single-byte charset."""
    if codec.startswith(("utf-16", "utf_16", "utf-32")):
        is_mostly_ascii = 3 * body.count(0) >= len(body)  # every ASCII character includes a NUL byte
        return (is_mostly_ascii or text.lstrip("\ufeff").startswith(('{"', "<?"))) and not _CONTROL.search(text)
    if b"\x1b" not in body and _is_valid(body, "utf-8"):  # ISO-2022-JP is ASCII with escape sequences
        return True
    return all(charset_codec(name.decode()) in {None, codec} for name in _INLINE_CHARSET.findall(body, 0, 1024))
