"""Detection of successful responses whose body is an HTML page, and the overhead of that detection."""

import pytest

from relay.engine.deliver.web_pages import record_success
from relay.model.delivery import Response
from relay.model.destination import Destination, RequestTemplate
from relay.operator.direct_delivery import synthetic_job
from relay.telemetry.counters import Counters
from tests.support.engine.standalone import new_deliverer
from tests.support.profiling import count_calls

JOB = synthetic_job("shop", "order.paid", "{}")
SHOP = Destination("shop", "https://shop.example/", requests=(RequestTemplate("*", also_delivered=(404,)),))
PAGE, PLAIN = Response(200, {}, b"<html>"), Response(200, {}, b"OK")


def attempt(response, tally):
    async def send(*_request):
        return response

    with pytest.raises(StopIteration):
        new_deliverer(send, counters=tally).deliver(JOB, SHOP).send(None)


def test_html_detection_adds_two_function_calls_to_a_successful_non_html_response():
    tally = Counters(["shop"])
    assert count_calls(lambda: attempt(PLAIN, tally)) - count_calls(lambda: attempt(PLAIN, None)) == 2


@pytest.mark.parametrize(
    "response",
    [Response(404, {}, b"<html>"), Response(404, {}, b""), Response(202, {"x-amzn-waf-action": "challenge"}, b"")],
)
def test_only_delivered_2xx_responses_are_counted_as_html_or_non_html_successes(response):
    tally = Counters(["shop"])
    attempt(response, tally)
    counts = tally.by_destination["shop"]
    assert (counts.web_pages, counts.last_plain_success_s < 0) == (0, True)


@pytest.mark.parametrize(
    ("body", "expected"), [(b"", set()), (b"\xef\xbb\xbf\n<!doc", set()), (b"<html>", set()), (b"OK", {"shop"})]
)
def test_cut_off_body_is_another_success_only_if_it_cannot_be_the_start_of_a_page(body, expected):
    known = set()
    record_success(Counters(["shop"]), known, JOB, Response(200, {}, body, is_cut_off=True), 1.0)
    assert known == expected


def test_late_non_html_response_to_an_earlier_request_does_not_supersede_an_html_response():
    tally = Counters(["shop"])
    record_success(tally, set(), JOB, PAGE, 2.0)
    record_success(tally, set(), JOB, PLAIN, 1.0)
    assert tally.by_destination["shop"].last_web_page_s > tally.by_destination["shop"].last_plain_success_s


def test_receiver_that_alternates_html_and_non_html_responses_is_logged_once(caplog):
    tally = Counters(["shop"])
    for number in range(10):
        record_success(tally, set(), JOB, PAGE if number % 2 else PLAIN, number)
    assert (tally.by_destination["shop"].web_pages, len(caplog.records)) == (5, 1)
