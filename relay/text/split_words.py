"""Omits words from decoded text that could be a credential that redaction missed.

Responses are redacted before they are stored, and the process that displays one may not have the credentials. An older
release or an unusual encoding can leave a credential in the stored bytes, and decoding must not make it readable.
Decoders therefore mark each word that was split or needlessly escaped, and `omit_split_words` replaces it.
"""

import re

#: Marks where something invisible, such as an inline tag, was removed.
SPLIT = "\0"

_ESCAPED_LETTER = "\1"
_WORD = re.compile(f"[!-~{SPLIT}{_ESCAPED_LETTER}]+")
_LETTER_OR_DIGIT = re.compile("[0-9A-Za-z]")


def mark_escape(decoded: str) -> str:
    """Returns the text to substitute for an escape sequence whose value is `decoded`."""
    if _LETTER_OR_DIGIT.match(decoded):  # ordinary encoders never escape these
        return _ESCAPED_LETTER
    return decoded if decoded.isspace() or (decoded and decoded.isprintable()) else SPLIT


def omit_split_words(text: str) -> str:
    """Replaces each marked word with an ellipsis. A split next to punctuation, as in `<b>name</b>,`, is harmless."""
    if SPLIT not in text and _ESCAPED_LETTER not in text:
        return text
    return _WORD.sub(_join_or_omit, text)


def _join_or_omit(word: re.Match[str]) -> str:
    parts = word[0].split(SPLIT)
    is_split = sum(1 for part in parts if _LETTER_OR_DIGIT.search(part)) > 1
    return "…" if is_split or _ESCAPED_LETTER in word[0] else "".join(parts)
