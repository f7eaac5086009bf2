"""A credential that a receiver repeats is removed in every form in which receivers write it."""

import base64
import html
import json
import random
from urllib.parse import quote, quote_plus

import pytest

from relay.engine.deliver.outcome import decide_outcome
from relay.model.delivery import Response
from relay.model.destination import Destination
from relay.rules.outcomes.redact import redact, url_redactions
from tests.support.samples import JOB

SECRET = 'pä"ss /w+rd&<0123>='
FORMS = {
    "text": SECRET,
    "base64": base64.b64encode(SECRET.encode()).decode().rstrip("="),
    "base64 for URLs": base64.urlsafe_b64encode(SECRET.encode()).decode().rstrip("="),
    "hex": SECRET.encode().hex(),
    "upper-case hex": SECRET.encode().hex().upper(),
    "URL-encoded": quote(SECRET, safe=""),
    "URL-encoded as a form": quote_plus(SECRET),
    "URL-encoded as a path": quote(SECRET),
    "JSON": json.dumps(SECRET)[1:-1],
    "JSON of PHP": json.dumps(SECRET)[1:-1].replace("/", "\\/"),
    "JSON with plain letters": json.dumps(SECRET, ensure_ascii=False)[1:-1],
    "HTML": html.escape(SECRET),
    "URL-encoded in lower case": quote(SECRET, safe="").lower(),
    "URL-encoded twice": quote(quote(SECRET, safe="")),
    "JSON of Go": json.dumps(SECRET)[1:-1].replace("&", "\\u0026").replace("<", "\\u003c"),
    "JSON in JSON": json.dumps(json.dumps(SECRET)[1:-1])[1:-1],
    "JSON in HTML": html.escape(json.dumps(SECRET)[1:-1]),
    "HTML with numbers": "".join(each if each.isalnum() else f"&#{ord(each)};" for each in SECRET),
    "HTML with hexadecimal numbers": "".join(f"&#x{ord(each):X};" for each in SECRET),
    "bytes of Python": repr(SECRET.encode())[2:-1],
    "base64, URL-encoded": quote(base64.b64encode(SECRET.encode()).rstrip(b"="), safe=""),
    "base64 of JSON": base64.b64encode(json.dumps(SECRET)[1:-1].encode()).decode().rstrip("="),
}
# Its base64 has "+" and "/" at each alignment, and is longer than a line.
TOKEN = "t0ken" + "".join(f"{number}~~~???>>>" for number in range(8))
BASE64 = {
    "plain": base64.b64encode,
    "for URLs": base64.urlsafe_b64encode,
    "in lines": base64.encodebytes,
    "in lines in JSON": lambda data: json.dumps(base64.encodebytes(data).decode()).replace("/", "\\/").encode(),
    "in JSON of .NET": lambda data: base64.b64encode(data).replace(b"+", b"\\u002B"),
}


@pytest.mark.parametrize("form", FORMS)
def test_each_form_is_withheld(form: str) -> None:
    assert redact(f"no {FORMS[form]}, no".encode(), [SECRET]) == b"no [withheld], no"


@pytest.mark.parametrize("form", BASE64)
@pytest.mark.parametrize("before", ["Bearer ", "Token ", "API key "])
@pytest.mark.parametrize("after", ["", "!", "!!", "!!!"])
def test_base64_is_withheld_at_any_alignment(form: str, before: str, after: str) -> None:
    def shown(token: str) -> bytes:
        return redact(BASE64[form](f"{before}{token}{after}".encode()), [token])

    # What is left says nothing about the token, not even about its first or last character.
    assert shown(TOKEN) == shown(f"A{TOKEN[1:-1]}a")
    assert shown(TOKEN).count(b"[withheld]") == 1
    assert len(shown(TOKEN)) < 32


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_a_credential_in_utf_16_is_withheld(encoding: str) -> None:
    assert redact(f"no {TOKEN}!".encode(encoding), [TOKEN]).replace(b"\0", b"") == b"no [withheld]!"


def test_a_credential_that_looks_escaped_is_withheld() -> None:
    secret = '100%41&amp;\\n"'
    for form in (secret, html.escape(secret), quote(secret), json.dumps(secret)[1:-1]):
        assert redact(f"no {form}, no".encode(), [secret]) == b"no [withheld], no"


def test_a_credential_that_the_receiver_shortens_is_withheld() -> None:
    assert redact(f"no {TOKEN[:20]}...".encode(), [TOKEN]) == b"no [withheld]..."


def test_credentials_that_overlap_are_withheld_together() -> None:
    assert redact(b"no one-two-three, no", ["one-two", "two-three", "held"]) == b"no [withheld], no"


def test_escapes_beside_a_credential_stay_as_they_are() -> None:
    around = b"%41 &amp; &no; &#1114112; \\ud800 \\q\r\n"
    assert redact(around + quote(SECRET).encode() + b"\n" + around, [SECRET]) == around + b"[withheld]\n" + around


def test_a_credential_that_the_end_cuts_off_is_withheld() -> None:
    assert redact(f"no {SECRET[:-2]}".encode(), [SECRET]) == b"no [withheld]"
    assert redact(b"no hunter2", ["hunter2, and more"]) == b"no hunter2"


def test_a_response_without_credentials_stays_as_it_is() -> None:
    assert redact(bytes(range(256)), ["", SECRET]) == bytes(range(256))


def test_a_response_that_quotes_a_secret_url_is_redacted() -> None:
    url = "https://hooks.example/services/T00000000/XXXXXXXXXXXXXXXXXXXXXXXX?sig=YYYYYYYYYYYYYYYY&v=1"
    shop = Destination("shop", url, redactions=tuple(url_redactions(url)))
    body = b"<pre>Cannot POST /services/T00000000/XXXXXXXXXXXXXXXXXXXXXXXX</pre>, sig YYYYYYYYYYYYYYYY"
    failure = decide_outcome(
        JOB, Response(404, {}, body), shop, duration_s=0, jitter=0, now_epoch_s=0
    ).settlement.failure
    assert failure is not None
    assert failure.response == b"<pre>Cannot POST [withheld]</pre>, sig [withheld]"


def test_a_receiver_that_decodes_a_secret_url_does_not_reveal_it() -> None:
    parts = url_redactions("https://hooks.example/a%20long%20secret?sig=another%2Flong%2Fsecret")
    assert redact(b"no route for a long secret, another/long/secret", parts) == b"no route for [withheld], [withheld]"


def test_the_query_of_a_secret_url_without_a_path_is_withheld() -> None:
    assert (
        redact(b"no a-long-secret-word", url_redactions("https://hooks.example?sig=a-long-secret-word"))
        == b"no [withheld]"
    )


def test_a_url_without_a_path_has_nothing_to_withhold() -> None:
    assert (
        url_redactions("https://hooks.example") == url_redactions("https://hooks.example/") == url_redactions("") == []
    )


def test_no_text_around_a_credential_hides_it() -> None:
    pieces = [*"%&#;\\ux4dD8\"'\r\n\0 ä", "\\ud83d", "\\ude00", "&amp;", "&#x", "%25", "\\\\"]
    rng = random.Random(1)
    for _ in range(300):
        before, after, odd = ("".join(rng.choices(pieces, k=rng.randrange(12))) for _ in range(3))
        secret = f"kernel{odd}z"
        for form in (secret, quote(secret), json.dumps(secret)[1:-1], html.escape(secret)):
            assert b"kernel" not in redact(f"{before} {form} {after}".encode(), [secret]), (secret, form)
