"""Which responses count as a successful delivery, and which statuses are treated like 429."""

from dataclasses import replace

import pytest

from relay.engine.deliver.outcome import decide_outcome
from relay.model.delivery import PageError, Response
from relay.model.destination import Destination, RequestTemplate, StatusRules
from relay.operator.direct_delivery import synthetic_job
from relay.operator.ping_advice import suggest_remedy
from relay.rules.matching.filter_syntax import parse_response_check
from relay.rules.outcomes.web_page import find_page_error
from relay.rules.requests.method_and_path import DEFAULT_TEMPLATE

SHOP = Destination("shop", "https://shop.example/hook")
JOB = synthetic_job("shop", "order.paid", "{}")
ONLY_204 = StatusRules(success=frozenset({204}))


def decided(status, headers, statuses=SHOP.statuses, also_delivered=()):
    destination = replace(SHOP, statuses=statuses)
    form = RequestTemplate("*", also_delivered=also_delivered)
    return decide_outcome(
        JOB, Response(status, headers, b""), destination, duration_s=0.1, jitter=0.0, now_epoch_s=0.0, template=form
    )


@pytest.mark.parametrize(
    ("status", "headers", "firewall"),
    [
        (202, {"x-amzn-waf-action": "challenge"}, "AWS WAF"),
        (202, {"x-amzn-waf-action": "Challenge, challenge"}, "AWS WAF"),
        (200, {"cf-mitigated": "challenge"}, "Cloudflare"),
        (403, {"cf-mitigated": "challenge"}, "Cloudflare"),
        (405, {"x-amzn-waf-action": "captcha"}, "AWS WAF"),
        (202, {"sg-captcha": "challenge"}, "SiteGround"),
        (403, {"x-vercel-mitigated": "challenge"}, "Vercel"),
    ],
)
def test_firewall_challenge_fails_even_if_its_status_is_configured_as_a_success(status, headers, firewall):
    settlement = decided(status, headers, StatusRules(success=frozenset({200, 202})), also_delivered=(403,)).settlement
    assert (settlement.status, settlement.failure.status) == ("pending", status)
    assert f"a challenge of {firewall}; exempt" in settlement.failure.detail
    assert suggest_remedy(settlement.failure.detail).startswith("a firewall responded")


@pytest.mark.parametrize(("status", "permanent"), [(403, {403}), (405, {405}), (410, set())])
def test_firewall_challenge_neither_makes_a_dead_letter_nor_pauses_the_destination(status, permanent):
    destination = replace(SHOP, permanent_statuses=frozenset(permanent))
    response = Response(status, {"cf-mitigated": "challenge"}, b"")
    settlement = decide_outcome(JOB, response, destination, duration_s=0.1, jitter=0.0, now_epoch_s=0.0).settlement
    assert (settlement.status, settlement.pauses_destination) == ("pending", False)


def test_firewall_header_with_another_value_is_not_a_challenge():
    assert decided(202, {"x-amzn-waf-action": "allow", "cf-mitigated": ""}).settlement.status == "done"


def test_only_success_statuses_and_also_delivered_count_as_delivered():
    ended = {status: decided(status, {}, ONLY_204, (404,)).settlement for status in (200, 202, 204, 404)}
    assert [status for status, each in ended.items() if each.status == "done"] == [204, 404]
    assert ended[200].failure.detail == "200 OK, which is not in success_statuses"
    assert "`success_statuses`" in suggest_remedy(ended[200].failure.detail)


@pytest.mark.parametrize("headers", [{}, {"retry-after": "30"}])
@pytest.mark.parametrize("status", [400, 403, 410, 500])
def test_configured_rate_limit_status_acts_like_429_but_keeps_its_own_code(status, headers):
    listed, real = decided(status, headers, StatusRules(rate_limit=frozenset({status}))), decided(429, headers)
    assert replace(listed, settlement=replace(listed.settlement, failure=real.settlement.failure)) == real
    failure = listed.settlement.failure
    assert (failure.mode, failure.status) == (real.settlement.failure.mode, status)
    assert "overloaded" in suggest_remedy(failure.detail)


def test_receiver_text_quoted_in_an_error_detail_does_not_influence_the_advice():
    detail = "429 Too Many Requests; Retry-After is neither seconds nor a date: ', a challenge of x'"
    assert "firewall" not in suggest_remedy(detail)


SHOP = Destination("shop", "https://shop.example/")
LOGIN = b'<!doctype html><form><INPUT name="p"\n type = password></form>'
LOCATION = b" in <b>/app/a.php</b> on line <b>2</b><br />\n"


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (b"<br />\n<b>Fatal error</b>:  Uncaught Error" + LOCATION, PageError.FATAL_ERROR),
        (b"<br />\n<b>Warning</b>:  a<br />\n<br />\n<b>Fatal error</b>:  Un" + LOCATION, PageError.FATAL_ERROR),
        (b"received<br />\n<b>Parse error</b>:  syntax error" + LOCATION, PageError.FATAL_ERROR),
        (b"\nFatal error: Uncaught Error\nStack trace:\n  thrown in a.php on line 2", PageError.FATAL_ERROR),
        (b"\nWarning: require(a.php)\n\nFatal error: Uncaught Error in a.php on line 2", PageError.FATAL_ERROR),
        pytest.param(b"\nFatal error: Uncaught Error: ".ljust(4096, b"x"), PageError.FATAL_ERROR, id="long message"),
        (b"Parse error: ticket created", None),
        (b"<html>Saved report: <br />\n<b>Fatal error</b>: x</html>", None),
        (b"<br />\n<b>Deprecated</b>:  strlen(): Passing null" + LOCATION + b"OK", None),
        (rb'{"stored": "Fatal error: of a customer <br />\n<b>Fatal error</b>: in a.php on line 2"}', None),
        (LOGIN, PageError.LOGIN_PAGE),
        (b'<html><!-- <input type="password"> --><p>ok', None),
        (b'{"stored": "<form><input type=password></form>"}', None),
        (b'<html><style>input[type="password"] {}</style><input data-type="password" type="text">', None),
    ],
)
def test_fatal_errors_and_login_pages_are_recognized(body, expected):
    assert find_page_error(Response(200, {}, body), SHOP, DEFAULT_TEMPLATE) is expected


def test_fatal_error_that_is_cut_off_before_its_line_number_is_recognized():
    response = Response(200, {}, b"\nFatal error: Uncaught", is_cut_off=True)
    assert find_page_error(response, SHOP, DEFAULT_TEMPLATE) is PageError.FATAL_ERROR


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"statuses": StatusRules(success=frozenset({200}))}, None),
        ({"success_when": parse_response_check({"contains": "form"})}, None),
        ({"success_when": parse_response_check({"contains": "form", "statuses": [404]})}, PageError.LOGIN_PAGE),
    ],
)
def test_settings_that_define_success_override_page_detection(settings, expected):
    assert find_page_error(Response(200, {}, LOGIN), replace(SHOP, **settings), DEFAULT_TEMPLATE) is expected
