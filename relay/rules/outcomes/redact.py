"""Removes credentials from what a receiver or a proxy answered, since some of them repeat the request.

An escape can be written in too many ways to list, so the response is unescaped before it is searched. Base64 and
hexadecimal have few forms, so the credential is encoded instead.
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

MIN_CREDENTIAL_LENGTH = 12  # a word with this many characters or more may be a credential
# A secret value can also be a setting such as `live`. Withholding that would garble responses.
MIN_SECRET_LENGTH = 6

_WITHHELD = b"[withheld]"
_MOST_BYTES = 4096  # of outbox.attempt.response; a short credential is replaced by a longer text
_LAYERS = 3  # of escapes within escapes, such as a URL in JSON in HTML
_SHORTEST_ENCODED = 4  # characters; fewer would be found in any text
# Characters of the start of a credential that are withheld: where the response ends, and anywhere else.
_SHORTEST_CUT, _SHORTEST_PART = 8, 16
# Line breaks and the zero bytes of UTF-16 count as escapes of nothing.
_ESCAPE = re.compile(
    rb"%[0-9A-Fa-f]{2}|&#?[0-9A-Za-z]{1,8};|\r|\n|\0"
    rb"|\\(?:u[Dd][89ABab][0-9A-Fa-f]{2}\\u[0-9A-Fa-f]{4}|u[0-9A-Fa-f]{4}|x[0-9A-Fa-f]{2}|[nrt/\\\"'])"
)
# Base64 for URLs has "-" and "_" for "+" and "/", and a form has "+" for a space.
_ALIKE = bytes.maketrans(b"-_ ", b"+/+")

_Span = tuple[int, int]


class _Form(NamedTuple):
    """A text to search for, and how many characters before and after it also have bits of the credential."""

    text: bytes
    before: int = 0
    after: int = 0


def attempt_redactions(destination: Destination, result: RequestResult | None = None) -> Iterator[str]:
    """Yield the credentials of a destination, and those of the request that ended with `result`."""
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
    """Return what a receiver may repeat of a secret URL: all that follows the host, and each long word in it."""
    rest = url.partition("://")[2]
    found = {word for word in re.split("[/?&=]", rest)[1:] if len(word) >= MIN_CREDENTIAL_LENGTH}
    if target := rest.partition("/")[2]:
        found.add(f"/{target}")
    return sorted(found | {unquote(each) for each in found})


def redact(body: bytes, redactions: Iterable[str]) -> bytes:
    """Return the first 4 KiB of `body` without the credentials `withheld`.

    They are found in any letter case as text, in hexadecimal, or anywhere within base64; each of these also escaped for
    a URL, JSON or HTML, broken into lines, or cut short.
    """
    if not body:
        return body
    forms = {form for each in set(redactions) for form in _forms(each)}
    parts: list[bytes] = []
    kept_from = 0
    for start, end in sorted(_spans(body, forms, _LAYERS)):
        if start > kept_from or not parts:
            parts += [body[kept_from:start], _WITHHELD]
        kept_from = max(kept_from, end)
    return b"".join([*parts, body[kept_from:]])[:_MOST_BYTES]


def _forms(credential: str) -> Iterator[_Form]:
    # What looks like an escape in a credential is unescaped with the response.
    data = credential.encode()
    for _ in range(_LAYERS + 1):
        if data:
            yield _Form(_folded(data))
        data = _unescaped(data)
    # As a header, a body and a form of the relay have it. The receiver may put that into JSON before it encodes it.
    sent = {credential, json.dumps(credential, ensure_ascii=False)[1:-1], quote_plus(credential)}
    in_json = {json.dumps(each, ensure_ascii=is_ascii)[1:-1] for each in sent for is_ascii in (True, False)}
    for text in {*sent, *in_json, *(each.replace("/", "\\/") for each in in_json), quote(credential, safe="")}:
        yield from (form for form in _encoded(text.encode()) if len(form.text) >= _SHORTEST_ENCODED)


def _encoded(data: bytes) -> Iterator[_Form]:
    """Yield `data` in hexadecimal, and in base64 at each of the three positions that it can have in a group."""
    yield _Form(data.hex().encode())
    for offset in range(3):
        # A character has six bits. The first and the last one may share them with the neighbours of `data`.
        first, shared_first = divmod(8 * offset, 6)
        last, shared_last = divmod(8 * (offset + len(data)), 6)
        before, after = int(shared_first > 0), int(shared_last > 0)
        yield _Form(_folded(base64.b64encode(bytes(offset) + data)[first + before : last]), before, after)


def _spans(data: bytes, forms: set[_Form], layers: int) -> list[_Span]:
    """Return where the forms are in `data`, under up to `layers` of escapes."""
    folded = _folded(data)
    found = [
        (max(0, start - form.before), min(len(data), end + form.after))
        for form in forms
        for start, end in _matches(folded, form.text)
    ]
    if layers and (plain := _unescaped(data)) != data and (inner := _spans(plain, forms, layers - 1)):
        origins = list(_origins(data))
        found += [(origins[start][0], origins[end - 1][1]) for start, end in inner]
    return found


def _matches(data: bytes, text: bytes) -> Iterator[_Span]:
    """Yield where `data` has `text`, or enough of its start."""
    end = 0
    while (start := data.find(text[:_SHORTEST_CUT], end)) >= 0:
        # If `text` repeats itself, a part of it can overlap the whole.
        if (whole := data.find(text, start, start + 2 * len(text) - 1)) >= 0:
            yield whole, whole + len(text)
        end = start + sum(takewhile(bool, map(eq, data[start : start + len(text)], text)))
        if end - start >= min(len(text), _SHORTEST_PART) or end == len(data):
            yield start, end


def _folded(data: bytes) -> bytes:
    return data.lower().translate(_ALIKE)


def _unescaped(data: bytes) -> bytes:
    return _ESCAPE.sub(lambda found: _meaning(found[0]), data)


def _origins(data: bytes) -> Iterator[_Span]:
    """Yield for each byte of `_unescaped(data)` where it comes from."""
    position = 0
    for found in _ESCAPE.finditer(data):
        yield from ((index, index + 1) for index in range(position, found.start()))
        yield from [found.span()] * len(_meaning(found[0]))
        position = found.end()
    yield from ((index, index + 1) for index in range(position, len(data)))


@functools.lru_cache(maxsize=1024)
def _meaning(escape: bytes) -> bytes:
    text = escape.decode()
    if text.startswith(("%", "\\x")):
        return bytes.fromhex(text[-2:])
    if text.startswith("&"):
        return html.unescape(text).encode()
    if text.startswith("\\"):
        return b"'" if text == "\\'" else str(json.loads(f'"{text}"')).encode(errors="replace")
    return b""
