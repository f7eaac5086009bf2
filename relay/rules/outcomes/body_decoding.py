"""Decodes a complete response body for `success_when`.

Charset declarations are often missing or wrong, so a body can have more than one plausible decoding. The result says
how far they can be trusted: with a wrong decoding, a check would miss the error message that it looks for.
"""

import codecs
import re
from typing import NamedTuple

from relay.rules.outcomes.response_body import charset_codec, header_codec

# The UTF-32 marks come first, because one of them starts with a UTF-16 mark.
_BOMS = {
    codecs.BOM_UTF32_LE: "utf_32_le",
    codecs.BOM_UTF32_BE: "utf_32_be",
    codecs.BOM_UTF16_LE: "utf_16_le",
    codecs.BOM_UTF16_BE: "utf_16_be",
}
# An XML prolog, or either form of the HTML meta tag. Browsers also search only the first 1,024 bytes.
_DECLARATION = re.compile(
    rb"""<(?:\?xml\s[^>]*?encoding|meta\s[^>]*?charset)\s*=\s*["']?([\w.:-]{1,40})""", re.IGNORECASE
)
_DECLARATION_BYTES = 1024
# gzip, zlib and Zstandard. A single-byte charset would decode them without an error.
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
    #: Whether the first text has all ASCII characters right, even if other characters are wrong.
    preserves_ascii: bool = False


def decode_body(body: bytes, content_type: str) -> DecodedBody:
    """Decodes a body using its byte order mark, UTF-8, its declared charsets or a guess, in that order."""
    if _COMPRESSED.match(body):
        return DecodedBody()
    for bom, codec in _BOMS.items():
        if body.startswith(bom):
            return _exact(_strict(body, codec)) or _guess_wide(body, codec)
    body = _without_terminator(body, header_codec(content_type))
    if b"\0" in body:
        return _decode_wide(body, header_codec(content_type))
    declared = [] if body.startswith(codecs.BOM_UTF8) else _declared_codecs(body, content_type)
    if "iso2022_jp" in declared and (decoded := _exact(_strict(body, "iso2022_jp"))):
        return decoded  # it uses only ASCII bytes, so it would pass for UTF-8
    # Servers often declare a default charset for UTF-8, and text in another charset is rarely valid UTF-8.
    if (text := _strict(body, "utf_8")) is not None:
        # The exception is UTF-16: Cyrillic letters, for example, consist of two ASCII bytes.
        others = [_strict(body, codec) for codec in declared if body.isascii()]
        return DecodedBody(tuple(dict.fromkeys([text, *filter(None, others)])), is_exact=True, preserves_ascii=True)
    return _decode_legacy(body, declared)


def _without_terminator(body: bytes, declared: str | None) -> bytes:
    """Removes the NUL that servers written in C can send after the text, unless the body may be UTF-16."""
    if not body.endswith(b"\0") or (declared and declared.startswith("utf_16")):
        return body
    return body if _CONTROL.search(body[:-1].decode("latin_1")) else body[:-1]


def _declared_codecs(body: bytes, content_type: str) -> list[str]:
    found = _DECLARATION.search(body, 0, _DECLARATION_BYTES)
    # A declaration that is readable as ASCII cannot be in UTF-16, although .NET often writes that.
    inline = charset_codec(found[1].decode()) if found else None
    both = header_codec(content_type), None if inline and inline.startswith("utf_16") else inline
    return list(filter(None, both))


def _decode_legacy(body: bytes, declared: list[str]) -> DecodedBody:
    """Decodes a body that has no NUL bytes and is not valid UTF-8."""
    escaped = body.removeprefix(codecs.BOM_UTF8).decode(errors="surrogateescape")
    # Covers both UTF-8 with a few invalid bytes and Windows-1252, the most common undeclared charset.
    guess = escaped.translate(_AS_CP1252)
    is_text = not _CONTROL.search(guess)
    is_readable = is_text and _is_readable(escaped, _INVALID_BYTE)
    if is_readable:
        # Nearly any bytes are valid UTF-16, so that declaration would hide readable text.
        declared = [codec for codec in declared if not codec.startswith("utf_16")]
    if exact := list(filter(None, (_strict(body, codec) for codec in declared))):
        return DecodedBody((*exact, guess), is_exact=True, preserves_ascii=True)
    if not is_text:
        return DecodedBody()
    damaged = filter(None, (_decode(body, codec, "replace") for codec in declared))
    return DecodedBody((guess, *damaged), preserves_ascii=is_readable)


def _decode_wide(body: bytes, declared: str | None) -> DecodedBody:
    """Decodes UTF-16 or UTF-32 without a byte order mark. The NUL bytes of ASCII characters reveal the byte order."""
    for codec in ("utf_32_le", "utf_32_be"):
        if (text := _strict(body, codec)) and _is_readable(text, _NOT_ASCII):
            return _guess_wide(body, codec)
    codec = "utf_16_be" if body[::2].count(0) > body[1::2].count(0) else "utf_16_le"
    guess = _guess_wide(body, codec)
    if guess.is_exact or not (declared and declared.startswith("utf_16")):
        return guess
    return _exact(_strict(body, codec if declared == "utf_16" else declared)) or guess


def _guess_wide(body: bytes, codec: str) -> DecodedBody:
    text = _decode(body, codec, "replace")
    if text is None or _CONTROL.search(text):
        return DecodedBody()
    # Other charsets, read as UTF-16, turn into mostly Chinese characters.
    is_readable = _is_readable(text, _NOT_ASCII)
    return DecodedBody((text,), is_exact=is_readable and "\ufffd" not in text, preserves_ascii=is_readable)


def _is_readable(text: str, doubtful: re.Pattern[str]) -> bool:
    """Whether a guessed text starts like JSON or markup, or at most a third of its characters are doubtful."""
    return bool(_JSON_OR_MARKUP.match(text)) or 3 * len(doubtful.findall(text)) <= len(text)


def _exact(text: str | None) -> DecodedBody | None:
    return None if text is None else DecodedBody((text,), is_exact=True, preserves_ascii=True)


def _strict(body: bytes, codec: str) -> str | None:
    return _decode(body, codec, "strict")


def _decode(body: bytes, codec: str, errors: str) -> str | None:
    """Returns the text without byte order marks, or None if it is invalid or contains NUL."""
    try:
        text = body.decode(codec, errors)
    except (UnicodeError, LookupError, OSError):  # importing a codec on first use needs a file descriptor
        return None
    return None if "\0" in text else text.lstrip("\ufeff")
