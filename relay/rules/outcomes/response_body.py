"""What is kept of the body of a response: its start, in UTF-8 where its charset is known, without credentials."""

import codecs
import re
from collections.abc import Iterable
from encodings.aliases import aliases

from relay.model.delivery import Response
from relay.rules.outcomes.redact import redact

_CHARSET = re.compile(r""";\s*charset\s*=\s*["']?([\w.:-]{1,40})""", re.IGNORECASE | re.ASCII)
# The receiver chooses the name. Python also has codecs that are no charsets, and remembers each name that it is asked.
_CODECS = re.compile(
    r"cp(125[0-8]|866|874|932|949)|iso8859_([2-9]|1[013-6])|koi8_[ru]|euc_(jp|kr)|iso2022_jp|gb18030|big5|utf_16(_[lb]e)?"
)
# Servers send these names for text that has characters of the larger charset.
_LARGER = {"latin_1": "cp1252", "ascii": "cp1252", "shift_jis": "cp932", "gb2312": "gb18030", "gbk": "gb18030"}
# Names that servers and browsers use, but that Python lacks.
_WEB_NAMES = {
    "windows_31j": "cp932",
    "x_sjis": "cp932",
    "windows_874": "cp874",
    "tis_620": "cp874",
    "windows_949": "cp949",
    "x_gbk": "gbk",
}


def sanitize_body(answer: Response, redactions: Iterable[str]) -> bytes:
    """Returns the body without the credentials `withheld`. It keeps its bytes unless its charset explains them."""
    redactions = tuple(redactions)
    # Credentials are sought before decoding too, since a wrong charset would disguise them.
    body = redact(answer.body, redactions)
    codec = header_codec(answer.headers.get("content-type", ""))
    # Servers often name a default charset for a body in UTF-8. Text in another charset is rarely valid UTF-8.
    if codec is None or (b"\0" not in body and _decoded(body, "utf_8") is not None):
        return body
    if codec.startswith("utf_16") and body != answer.body:  # the mark of a credential is not in UTF-16
        return body
    text = _decoded(body, codec)
    return body if text is None else redact(text.encode(), redactions)


def header_codec(content_type: str) -> str | None:
    """Returns the codec for the charset in a Content-Type header, or None if it is missing or unsupported."""
    found = _CHARSET.search(content_type)
    return charset_codec(found[1]) if found else None


def charset_codec(charset: str) -> str | None:
    """Returns the codec for a charset name, or None if it is unsupported."""
    name = charset.lower().replace("-", "_")
    name = _WEB_NAMES.get(name) or aliases.get(name, name)
    name = _LARGER.get(name, name)
    return name if _CODECS.fullmatch(name) else None


def _decoded(body: bytes, codec: str) -> str | None:
    """Returns the text without a last character that is cut, or None if the bytes are not in this codec."""
    try:
        return codecs.getincrementaldecoder(codec)().decode(body)
    except (UnicodeError, LookupError, OSError):  # a codec is imported at its first use, which takes a file descriptor
        return None
