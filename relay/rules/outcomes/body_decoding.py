"""Decodes a complete response body for `success_when`.

Charset declarations are often missing or wrong, so a body can have more than one plausible decoding. The result also
records how reliable the decodings are, because a wrong decoding could make a check miss an error message.
"""

import codecs
import re
from typing import NamedTuple

from relay.rules.outcomes.response_body import charset_codec, header_codec

# UTF-32 comes first, because the UTF-32 LE byte order mark starts with the UTF-16 LE byte order mark.
_BOMS = {
    codecs.BOM_UTF32_LE: "utf_32_le",
    codecs.BOM_UTF32_BE: "utf_32_be",
    codecs.BOM_UTF16_LE: "utf_16_le",
    codecs.BOM_UTF16_BE: "utf_16_be",
}
# Matches a charset declaration in an XML prolog or an HTML meta tag. As in browsers, only the first 1,024 bytes are
# searched.
_DECLARATION = re.compile(
    rb"""<(?:\?xml\s[^>]*?encoding|meta\s[^>]*?charset)\s*=\s*["']?([\w.:-]{1,40})""", re.IGNORECASE
)
_DECLARATION_BYTES = 1024
# Magic numbers of gzip, zlib and Zstandard. A single-byte charset would decode compressed data without an error.
_COMPRESSED = re.compile(rb"\x1f\x8b|\x78[\x01\x9c\xda]|\x28\xb5\x2f\xfd")
_CONTROL = re.compile(r"[\x00-\x08\x0e-\x1f]")
_JSON_OR_MARKUP = re.compile(r'\s*(?:\{\s*"|\[\s*["{]|<[?!a-zA-Z])')
_NOT_ASCII = re.compile(r"[^\x00-\x7f]")
# The error handler `surrogateescape` represents invalid bytes by these code points.
_INVALID_BYTE = re.compile(r"[\udc80-\udcff]")
_AS_CP1252 = dict(enumerate(bytes(range(0x80, 0x100)).decode("cp1252", "replace"), start=0xDC80))


class DecodedBody(NamedTuple):
    """The plausible decodings of a body, most likely first. `texts` is empty if the body is not text."""

    texts: tuple[str, ...] = ()
    #: Whether the charset is known and every byte is valid in it.
    is_exact: bool = False
    #: Whether ASCII characters are decoded correctly in `texts[0]`, even if other characters are not.
    preserves_ascii: bool = False


def decode_body(body: bytes, content_type: str) -> DecodedBody:
    """Decodes a body using its byte order mark, UTF-8, its declared charsets or a guess, in that order."""
    if _COMPRESSED.match(body):
        return DecodedBody()
    for bom, codec in _BOMS.items():
        if body.startswith(bom):
            return _exact_result(_decode_strict(body, codec)) or _guess_wide(body, codec)
    body = _without_terminator(body, header_codec(content_type))
    if b"\0" in body:
        return _decode_wide(body, header_codec(content_type))
    declared = [] if body.startswith(codecs.BOM_UTF8) else _declared_codecs(body, content_type)
    if "iso2022_jp" in declared and (decoded := _exact_result(_decode_strict(body, "iso2022_jp"))):
        return decoded  # ISO-2022-JP uses only ASCII bytes, so it would be mistaken for UTF-8
    # Try UTF-8 before the declared charset. Servers often declare their default charset although the body is UTF-8, and
    # text in another charset is rarely valid UTF-8.
    if (text := _decode_strict(body, "utf_8")) is not None:
        # UTF-16 can look like ASCII, however: a Cyrillic letter, for example, is two ASCII bytes. So for an all-ASCII
        # body, also try the declared charsets.
        others = [_decode_strict(body, codec) for codec in declared if body.isascii()]
        return DecodedBody(tuple(dict.fromkeys([text, *filter(None, others)])), is_exact=True, preserves_ascii=True)
    return _decode_legacy(body, declared)


def _without_terminator(body: bytes, declared: str | None) -> bytes:
    """Removes the NUL that servers written in C can send after the text, unless the body may be UTF-16."""
    if not body.endswith(b"\0") or (declared and declared.startswith("utf_16")):
        return body
    return body if _CONTROL.search(body[:-1].decode("latin_1")) else body[:-1]


def _declared_codecs(body: bytes, content_type: str) -> list[str]:
    match = _DECLARATION.search(body, 0, _DECLARATION_BYTES)
    # Ignore a UTF-16 declaration inside the body, which .NET often writes. The declaration was found by reading the
    # body as ASCII, so the body cannot be UTF-16.
    inline = charset_codec(match[1].decode()) if match else None
    candidates = header_codec(content_type), None if inline and inline.startswith("utf_16") else inline
    return list(filter(None, candidates))


def _decode_legacy(body: bytes, declared: list[str]) -> DecodedBody:
    """Decodes a body that has no NUL bytes and is not valid UTF-8."""
    escaped = body.removeprefix(codecs.BOM_UTF8).decode(errors="surrogateescape")
    # This fallback handles both UTF-8 with a few invalid bytes and Windows-1252, the most common undeclared charset.
    guess = escaped.translate(_AS_CP1252)
    is_text = not _CONTROL.search(guess)
    is_readable = is_text and _is_readable(escaped, _INVALID_BYTE)
    if is_readable:
        # Ignore a UTF-16 declaration. Almost any bytes are valid UTF-16, so it would turn readable text into garbage.
        declared = [codec for codec in declared if not codec.startswith("utf_16")]
    if exact := list(filter(None, (_decode_strict(body, codec) for codec in declared))):
        return DecodedBody((*exact, guess), is_exact=True, preserves_ascii=True)
    if not is_text:
        return DecodedBody()
    damaged = filter(None, (_decode(body, codec, "replace") for codec in declared))
    return DecodedBody((guess, *damaged), preserves_ascii=is_readable)


def _decode_wide(body: bytes, declared: str | None) -> DecodedBody:
    """Decodes UTF-16 or UTF-32 without a byte order mark. The NUL bytes of ASCII characters reveal the byte order."""
    for codec in ("utf_32_le", "utf_32_be"):
        if (text := _decode_strict(body, codec)) and _is_readable(text, _NOT_ASCII):
            return _guess_wide(body, codec)
    codec = "utf_16_be" if body[::2].count(0) > body[1::2].count(0) else "utf_16_le"
    guess = _guess_wide(body, codec)
    if guess.is_exact or not (declared and declared.startswith("utf_16")):
        return guess
    return _exact_result(_decode_strict(body, codec if declared == "utf_16" else declared)) or guess


def _guess_wide(body: bytes, codec: str) -> DecodedBody:
    text = _decode(body, codec, "replace")
    if text is None or _CONTROL.search(text):
        return DecodedBody()
    # Text in another charset decodes as UTF-16 without an error, but yields mostly Chinese characters.
    is_readable = _is_readable(text, _NOT_ASCII)
    return DecodedBody((text,), is_exact=is_readable and "\ufffd" not in text, preserves_ascii=is_readable)


def _is_readable(text: str, suspicious: re.Pattern[str]) -> bool:
    """Whether `text` starts like JSON or markup, or at most a third of its characters match `suspicious`."""
    return bool(_JSON_OR_MARKUP.match(text)) or 3 * len(suspicious.findall(text)) <= len(text)


def _exact_result(text: str | None) -> DecodedBody | None:
    return None if text is None else DecodedBody((text,), is_exact=True, preserves_ascii=True)


def _decode_strict(body: bytes, codec: str) -> str | None:
    return _decode(body, codec, "strict")


def _decode(body: bytes, codec: str, errors: str) -> str | None:
    """Returns the text without byte order marks, or None if it is invalid or contains NUL."""
    try:
        text = body.decode(codec, errors)
    except (UnicodeError, LookupError, OSError):  # importing a codec on first use needs a file descriptor
        return None
    return None if "\0" in text else text.lstrip("\ufeff")
