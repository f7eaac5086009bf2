"""What a replica notes about the web pages among its successes, and what that costs."""

import pytest

from relay.engine.deliver.web_pages import note_success
from relay.model.delivery import Answer
from relay.model.destination import Destination, RequestForm
from relay.operator.direct_delivery import unstored_job
from relay.telemetry.tally import Tally
from tests.support.calls import calls
from tests.support.engine.standalone import new_deliverer

JOB = unstored_job("shop", "order.paid", "{}")
SHOP = Destination("shop", "https://shop.example/", requests=(RequestForm("*", also_delivered=(404,)),))
PAGE, PLAIN = Answer(200, {}, b"<html>"), Answer(200, {}, b"OK")


def attempt(answer, tally):
    async def send(*_request):
        return answer

    with pytest.raises(StopIteration):
        new_deliverer(send, tally=tally).deliver(JOB, SHOP).send(None)


def test_a_plain_success_costs_two_more_calls():
    tally = Tally(["shop"])
    assert calls(lambda: attempt(PLAIN, tally)) - calls(lambda: attempt(PLAIN, None)) == 2


@pytest.mark.parametrize(
    "answer",
    [Answer(404, {}, b"<html>"), Answer(404, {}, b""), Answer(202, {"x-amzn-waf-action": "challenge"}, b"")],
)
def test_only_a_2xx_that_delivers_is_plain_or_a_page(answer):
    tally = Tally(["shop"])
    attempt(answer, tally)
    counts = tally.of["shop"]
    assert (counts.web_pages, counts.plain_s < 0) == (0, True)


def test_a_slow_plain_answer_to_an_earlier_request_does_not_end_the_pages():
    tally = Tally(["shop"])
    note_success(tally, JOB, PAGE, 2.0)
    note_success(tally, JOB, PLAIN, 1.0)
    assert tally.of["shop"].page_s > tally.of["shop"].plain_s


def test_a_receiver_that_answers_in_both_ways_is_logged_once(caplog):
    tally = Tally(["shop"])
    for number in range(10):
        note_success(tally, JOB, PAGE if number % 2 else PLAIN, number)
    assert (tally.of["shop"].web_pages, len(caplog.records)) == (5, 1)
