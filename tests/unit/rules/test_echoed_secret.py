"""A secret is redacted however the request escaped it, even if the receiver echoes it in base64 or hex."""

import base64
import json
from collections.abc import Callable
from urllib.parse import quote_plus

import pytest

from relay.rules.outcomes.redact import redact

SECRET = 'a"ü b/c<d-long-enough'
WRITTEN: dict[str, Callable[[str], str]] = {
    "body": lambda text: json.dumps(text, ensure_ascii=False)[1:-1],
    "ascii": lambda text: json.dumps(text)[1:-1],
    "slashes": lambda text: json.dumps(text, ensure_ascii=False)[1:-1].replace("/", "\\/"),
    "form": quote_plus,
    "body in JSON": lambda text: json.dumps(json.dumps(text, ensure_ascii=False)[1:-1])[1:-1],
}


@pytest.mark.parametrize("encode", [base64.b64encode, base64.b16encode])
@pytest.mark.parametrize("before", ["", "k", "k="])
@pytest.mark.parametrize("form", WRITTEN)
def test_secret_echoed_in_base64_or_hex_is_redacted(form: str, before: str, encode: Callable[[bytes], bytes]) -> None:
    echo = encode((before + WRITTEN[form](SECRET)).encode())
    kept = redact(echo, [SECRET]).replace(b"[withheld]", b"")
    assert len(kept) <= 2 * len(before) + 2  # only the encoded prefix and the padding may remain
