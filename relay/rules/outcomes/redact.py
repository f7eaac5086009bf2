"""Redacts credentials from responses, because some receivers and proxies echo the request.

A credential can be escaped in too many ways to enumerate, so the response is unescaped before it is searched. Base64
and hexadecimal have few variants, so for those encodings the credential is encoded and then searched for.
"""

import base64
import functools
import html
import json
import re
from collections.abc import Iterable, Iterator
from itertools import takewhile
from operator import eq
from typing import NamedTuple
from urllib.parse import quote, quote_plus, unquote

from relay.model.delivery import RequestResult, Response
from relay.model.destination import Destination
from relay.text.html_text import ENTITY, MARKUP

MIN_CREDENTIAL_LENGTH = 12  # a word of at least this length is treated as a possible credential
# Shorter secret values are not redacted. They can be ordinary words such as `live`, and redacting those would garble
# responses.
MIN_SECRET_LENGTH = 6

PLACEHOLDER = b"[withheld]"
_MAX_BYTES = 4096  # size limit of outbox.attempt.response; redaction can make a body longer
_MAX_ESCAPE_LAYERS = 3  # levels of nested escaping to undo, such as a URL in JSON in HTML
_MIN_ENCODED_LENGTH = 4  # a shorter hex or base64 string would match almost any text
# A truncated credential is redacted too, if at least this many of its leading characters appear: the first limit
# applies at the end of the response, and the second anywhere else.
_MIN_PREFIX_AT_END, _MIN_PREFIX_ELSEWHERE = 8, 16
# Matches URL components such as `webhooks` and `api_key`, which error messages also use as words.
_ORDINARY_WORD = re.compile(r"[A-Z]?[a-z_.-]+")
# Matches URL, HTML and JSON escapes. Also matches line breaks and the NUL bytes of UTF-16, which unescaping removes.
_ESCAPE = re.compile(
    ENTITY.encode() + rb"|%[0-9A-Fa-f]{2}|\r|\n|\0"
    rb"|\\(?:u[Dd][89ABab][0-9A-Fa-f]{2}\\u[0-9A-Fa-f]{4}|u[0-9A-Fa-f]{4}|x[0-9A-Fa-f]{2}|[nrt/\\\"'])"
)
# Matches what can separate the parts of a credential in an HTML page, although a reader still sees the credential.
_MARKUP_OR_SPACE = re.compile(MARKUP.encode() + rb"|\s+|&(?i:nbsp|shy|#32|#x20|#160|#xa0|#173|#xad);")
# Maps interchangeable characters to one spelling: base64url uses "-" and "_" for "+" and "/", and form encoding uses
# "+" for a space.
_EQUIVALENT_CHARACTERS = bytes.maketrans(b"-_ ", b"+/+")

_Span = tuple[int, int]


class _Variant(NamedTuple):
    """One encoding of a credential to search for.

    `before` and `after` are the numbers of adjacent characters to redact with a match. In base64, those characters
    contain some bits of the credential.
    """

    text: bytes
    before: int = 0
    after: int = 0


def attempt_redactions(destination: Destination, result: RequestResult | None = None) -> Iterator[str]:
    """Yields the strings to redact from an attempt: the destination's credentials and any that the request used."""
    yield from destination.redactions
    yield from (
        word for _, value in destination.headers for word in value.split() if len(word) >= MIN_CREDENTIAL_LENGTH
    )
    if isinstance(result, Response):
        yield from result.redactions
    if destination.endpoint_context is not None:
        yield from url_redactions(destination.url)
        yield from (value for _, value in destination.headers if len(value) >= MIN_SECRET_LENGTH)
        yield from (text.removeprefix("whsec_") for text in destination.endpoint_context.secret_texts)


def url_redactions(url: str) -> list[str]:
    """Returns the parts of a secret URL that a receiver may echo: the path with its query, and each possible token."""
    rest = url.partition("://")[2]
    parts = {
        word
        for word in re.split("[/?&=]", rest)[1:]
        if len(word) >= (MIN_CREDENTIAL_LENGTH if _ORDINARY_WORD.fullmatch(word) else MIN_SECRET_LENGTH)
    }
    if target := rest.partition("/")[2]:
        parts.add(f"/{target}")
    return sorted(parts | {unquote(part) for part in parts})


def redact(body: bytes, redactions: Iterable[str]) -> bytes:
    """Replaces each credential in `redactions` with `[withheld]`, and returns the first 4 KiB of the result.

    Matching is case-insensitive. A credential is found as plain text, in hexadecimal, or at any offset in base64 data.
    It is also found if it is URL-, JSON- or HTML-escaped, wrapped across lines, split by HTML tags, or truncated.
    """
    if not body:
        return body
    credentials = set(redactions)
    variants = {variant for credential in credentials for variant in _variants(credential)}
    spans = _find_spans(body, variants, _MAX_ESCAPE_LAYERS)
    if variants and b"<" in body:
        unspaced = {"".join(credential.split()) for credential in credentials} - credentials
        spans += _find_spans_in_page(body, variants.union(*map(_variants, unspaced)))
    parts: list[bytes] = []
    kept_from = 0
    for start, end in sorted(spans):
        if start > kept_from or not parts:
            parts += [body[kept_from:start], PLACEHOLDER]
        kept_from = max(kept_from, end)
    return b"".join([*parts, body[kept_from:]])[:_MAX_BYTES]


def _variants(credential: str) -> Iterator[_Variant]:
    # The credential itself may contain text that looks like an escape. Unescaping the response changes that text, so
    # search for the unescaped credential too.
    data = credential.encode()
    for _ in range(_MAX_ESCAPE_LAYERS + 1):
        if data:
            yield _Variant(_normalize(data))
        data = _unescape(data)
    # The relay sends a credential verbatim in a header, JSON-escaped in a body, or form-encoded. The receiver may
    # JSON-escape it again before converting it to hex or base64.
    sent = {credential, json.dumps(credential, ensure_ascii=False)[1:-1], quote_plus(credential)}
    in_json = {json.dumps(value, ensure_ascii=is_ascii)[1:-1] for value in sent for is_ascii in (True, False)}
    for text in {*sent, *in_json, *(value.replace("/", "\\/") for value in in_json), quote(credential, safe="")}:
        yield from (variant for variant in _encoded_variants(text.encode()) if len(variant.text) >= _MIN_ENCODED_LENGTH)


def _encoded_variants(data: bytes) -> Iterator[_Variant]:
    """Yields `data` in hexadecimal, and in base64 at each of the three possible offsets within a 3-byte group."""
    yield _Variant(data.hex().encode())
    for offset in range(3):
        # A base64 character encodes 6 bits, so the first and last characters may also depend on the bytes around
        # `data`. Exclude those characters from the search text.
        first, shared_first = divmod(8 * offset, 6)
        last, shared_last = divmod(8 * (offset + len(data)), 6)
        before, after = int(shared_first > 0), int(shared_last > 0)
        yield _Variant(_normalize(base64.b64encode(bytes(offset) + data)[first + before : last]), before, after)


def _find_spans(data: bytes, variants: set[_Variant], layers: int) -> list[_Span]:
    """Returns the byte ranges of `data` that match any variant, undoing up to `layers` levels of escaping."""
    normalized = _normalize(data)
    spans = [
        (max(0, start - variant.before), min(len(data), end + variant.after))
        for variant in variants
        for start, end in _find_matches(normalized, variant.text)
    ]
    if layers and (plain := _unescape(data)) != data and (inner := _find_spans(plain, variants, layers - 1)):
        source_spans = list(_source_spans(data))
        spans += [(source_spans[start][0], source_spans[end - 1][1]) for start, end in inner]
    return spans


def _find_spans_in_page(page: bytes, variants: set[_Variant]) -> list[_Span]:
    """Returns the byte ranges of `page` that match any variant once markup and whitespace are removed."""
    spans = _find_spans(_MARKUP_OR_SPACE.sub(b"", page), variants, _MAX_ESCAPE_LAYERS)
    if not spans:
        return []
    removed = {index for match in _MARKUP_OR_SPACE.finditer(page) for index in range(*match.span())}
    kept = [index for index in range(len(page)) if index not in removed]
    return [(kept[start], kept[end - 1] + 1) for start, end in spans]


def _find_matches(data: bytes, text: bytes) -> Iterator[_Span]:
    """Yields the byte ranges of `data` that match `text` or a sufficiently long prefix of `text`."""
    end = 0
    while (start := data.find(text[:_MIN_PREFIX_AT_END], end)) >= 0:
        # If `text` is repetitive, a full match can begin inside this partial match.
        if (whole := data.find(text, start, start + 2 * len(text) - 1)) >= 0:
            yield whole, whole + len(text)
        end = start + sum(takewhile(bool, map(eq, data[start : start + len(text)], text, strict=False)))
        if end - start >= min(len(text), _MIN_PREFIX_ELSEWHERE) or end == len(data):
            yield start, end


def _normalize(data: bytes) -> bytes:
    return data.lower().translate(_EQUIVALENT_CHARACTERS)


def _unescape(data: bytes) -> bytes:
    return _ESCAPE.sub(lambda match: _decode_escape(match[0]), data)


def _source_spans(data: bytes) -> Iterator[_Span]:
    """Yields, for each byte of `_unescape(data)`, the byte range of `data` that produced it."""
    position = 0
    for match in _ESCAPE.finditer(data):
        yield from ((index, index + 1) for index in range(position, match.start()))
        yield from [match.span()] * len(_decode_escape(match[0]))
        position = match.end()
    yield from ((index, index + 1) for index in range(position, len(data)))


@functools.lru_cache(maxsize=1024)
def _decode_escape(escape: bytes) -> bytes:
    text = escape.decode()
    if text.startswith(("%", "\\x")):
        return bytes.fromhex(text[-2:])
    if text.startswith("&"):
        return html.unescape(text).encode()
    if text.startswith("\\"):
        return b"'" if text == "\\'" else str(json.loads(f'"{text}"')).encode(errors="replace")
    return b""
