"""Excerpts of HTML error pages and JSON errors. The pages imitate the structure of each framework's default page."""

import json

import pytest

from relay.text.excerpts import response_excerpt

CSS = "p > b { margin: 0 }\n" * 300
SECRET = "tok_4f9a-77c1e0"
WHITELABEL = (
    "<html><body><h1>Whitelabel Error Page</h1><p>No mapping.</p><div id='created'>Mon Jan 04</div>"
    "<div>An error (status=500).</div>{}</body></html>"
)
PAGES = {
    "express": (
        '<!DOCTYPE html>\n<html lang="en"><title>Error</title><pre>no &quot;seen&quot;<br> &nbsp;at a.js:3</pre>',
        'no "seen" · at a.js:3',
    ),
    "rails": (
        "<html><title>It went wrong (500)</title><style>a {}</style><!-- <p>a --><h1>It went wrong.</h1><p>See logs.",
        "It went wrong. · See logs.",
    ),
    "rails in development": (f"<html><title>Exception caught</title><style>{CSS}</style><h1>a", "Exception caught"),
    "django": ("\n<!doctype html><title>Server Error (500)</title><h1>Server Error (500)</h1>", "Server Error (500)"),
    "django with DEBUG": (
        "<html><title>KeyError\n   at /hook</title><script>if (a <b) { c('<p>')",
        "KeyError at /hook",
    ),
    "nginx": (
        "<html><title>502 Bad Gateway</title><center><h1>502 Bad Gateway</h1></center><hr><center>nginx</center>",
        "502 Bad Gateway · nginx",
    ),
    "spring": (WHITELABEL.format(""), "An error (status=500)."),
    "spring with a message": (WHITELABEL.format("<div>No such order</div>"), "No such order"),
    "distinct title": ("<html><title>Sign in</title><nav><a>Home</a></nav><h1>Acme</h1>", "Sign in · Acme"),
    "inline tags": ("<p><b>Error:</b>no <code>id</code>, 1 < 2", "Error: no id, 1 < 2"),
    "table": ("<body><table><tr><th>Method</th><td>POST</td><tr><td>b", "Method POST · b"),
    "bracket in an attribute": ('\ufeff<DIV data-action="click->go">Locked</DIV>', "Locked"),
    "truncated tag": ('<p>Locked</p><a href="/a', "Locked"),
    "self-closing image": ('<body><svg class="a"/><p>Locked</p>', "Locked"),
    "no spaces": ("<p>请求<b>失败</b>", "请求失败"),
    "no text": (f"<html><style>{CSS}", ""),
}
ERRORS = [
    ({"code": 7, "message": 'No "café" 😀\nhere'}, 'No "café" 😀 here'),
    ({"ok": False, "error": "channel_not_found"}, "channel_not_found"),
    ({"error": "invalid_grant", "error_description": "Expired"}, "invalid_grant · Expired"),
    ({"error": {"type": "card_error", "message": "Declined", "errors": [{"message": "Declined"}]}}, "Declined"),
    ({"errors": ["No name", "No date"]}, "No name · No date"),
    ({"errors": [{"status": "422", "detail": "No name"}]}, "No name"),
    ({"errors": {"email": ["is taken"], "title": "is blank"}}, "email: is taken · title: is blank"),
    ({"type": "about:blank", "title": "Forbidden", "status": 403, "detail": "No credit"}, "No credit"),
    ({"type": "about:blank", "title": "Out of stock"}, "Out of stock"),
    ({"data": {"a": {"title": "b"}}, "errors": [{"message": "No field", "path": ["a"]}]}, "No field"),
    ({"detail": [{"loc": ["body", "id"], "msg": "Field required"}]}, "Field required"),
    ([{"errorCode": "X", "Message": "No session"}], "No session"),
    ({"timestamp": "2027", "error": "Not Found", "message": "", "path": "/"}, "Not Found"),
    ({"timestamp": "2027", "error": "Not Found", "message": "No such order"}, "No such order"),
    ({"error": "Bad Request", "trace": "java.io.IOException: a"}, "java.io.IOException: a"),
    ({"error": "Bad Request", "code": "INVALID_EMAIL"}, "INVALID_EMAIL"),
    ({"errors": [{"field": "email", "code": "taken"}], "message": "Invalid"}, "Invalid · email · taken"),
    ({"message": "a \ud800 b"}, "a b"),
]


def failure(body):
    return response_excerpt(body, is_failure=True)


@pytest.mark.parametrize(("page", "shown"), PAGES.values(), ids=PAGES)
def test_html_excerpt_is_the_visible_text(page, shown):
    assert failure(page) == shown


@pytest.mark.parametrize(("error", "shown"), ERRORS)
def test_json_excerpt_is_the_error_message(error, shown):
    assert failure(json.dumps(error)) == shown


@pytest.mark.parametrize("end", ["", "\\", "\\u00", '", "sta', '", "stack": [{"a": 1'])
def test_truncated_json_still_shows_its_message(end):
    assert failure('{"error": {"message": "Locked' + end) == "Locked"


@pytest.mark.parametrize(
    "body",
    [
        "expected <p> &amp; more",
        '<error code="7"><retry>false</retry></error>',
        '{"code": 7, "error": null, "message": ""}',
        '{"echo": {"message": "hello"}}',
        '[error] "message": "a"',
        '{"message": "Error", "data": {"reason": "quota exceeded"}}',
        '{"title": ["This field is required."], "email": ["Invalid."]}',
        "<Envelope><Body><Fault><code>Server</code><text>down</text></Fault></Body></Envelope>",
        "<h1><span>500</span><span>DatabaseError</span></h1>",
    ],
)
def test_other_bodies_are_shown_unchanged(body):
    assert failure(body) == body


def test_successful_json_is_shown_unchanged():
    body = '{"id": 399, "title": "Fix the printer"}'
    assert response_excerpt(body, is_failure=False) == body


@pytest.mark.parametrize(
    "body",
    [
        "<p>bad " + "".join(f"&#{ord(each)};" for each in SECRET) + " key",
        f"<p>bad &#x74;{SECRET[1:]} key",
        *(f"<p>bad {SECRET[:6]}{split}{SECRET[6:]} key" for split in ("<b>", "<wbr/>", "<!-- -->", "&shy;", "&#1;")),
        "<p>bad " + "".join(f"<i>{each}</i>" for each in SECRET) + " key",
        '{"message": "bad ' + "".join(f"\\u{ord(each):04x}" for each in SECRET) + ' key"}',
        f'{{"message": "bad {SECRET[:6]}\\u200d{SECRET[6:]} key"}}',
    ],
)
def test_decoding_does_not_reveal_a_secret_that_was_stored_encoded(body):
    assert failure(body) == "bad … key"


@pytest.mark.parametrize("entity", ["&#95", "&#0000000095;", "&amp;#95;"])
def test_entities_that_redaction_does_not_recognize_are_not_decoded(entity):
    assert "_" not in failure(f"<p>tok{entity}x")


@pytest.mark.parametrize("start", ["<p>", '{"error": "', '{"errors": ['])
@pytest.mark.parametrize("unit", ["<", "<a ", "<!--", "<svg ", '<a b="', "&#9", "[", '"a",', "\\", "\x1b", "\\ud800"])
def test_malformed_input_gives_one_short_printable_line(start, unit):
    shown = failure(start + unit * 100_000)
    assert len(shown) <= 120
    assert shown.isprintable()
