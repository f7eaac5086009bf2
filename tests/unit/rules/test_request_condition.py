"""`when` chooses between a `requests` entry and its `otherwise` request."""

import pytest

from relay.model.delivery import ErrorClass
from relay.model.destination import Destination, RequestTemplate
from relay.rules.diagnosis.fingerprints import fingerprint_input
from relay.rules.matching.filter_syntax import parse_filter
from relay.rules.requests.condition import choose_request

PUBLIC = {"path": "$.public", "eq": True}
EXISTS = {"path": "$.public", "exists": True}


def entry(when):
    return RequestTemplate("*", "PUT", when=parse_filter(when), otherwise=RequestTemplate("*", "DELETE"))


@pytest.mark.parametrize(
    ("when", "payload", "method"),
    [
        (PUBLIC, b'{"public": true}', "PUT"),
        (PUBLIC, b'{"public": false}', "DELETE"),
        (PUBLIC, b'{"public": null}', "DELETE"),
        (PUBLIC, b'{"public": true, "omitted": true}', "PUT"),
        ({"path": "$.deleted_at", "eq": None}, b'{"deleted_at": null}', "PUT"),
        ({"path": "$.stock", "gt": 0}, b'{"stock": null}', "DELETE"),
        ({"path": "$", "eq": None}, b"null", "PUT"),
        (EXISTS, b"{}", "DELETE"),
    ],
)
def test_when_condition_selects_the_main_or_the_otherwise_request(when, payload, method):
    assert choose_request(entry(when), payload).method == method


@pytest.mark.parametrize(
    ("when", "payload", "why"),
    [
        (PUBLIC, b"", "is empty"),
        (PUBLIC, b"\xff", "cannot be parsed as JSON"),
        pytest.param(PUBLIC, b"[" * 100_000, "cannot be parsed as JSON", id="deep"),
        (EXISTS, b'{"omitted": true, "omitted_because": "too large"}', "omitted the row"),
        (PUBLIC, b'{"visible": true}', "no value at $.public"),
        ({"not": PUBLIC}, b"{}", "no value at $.public"),
        (EXISTS | PUBLIC, b"{}", "no value at $.public"),
        ({"any": [PUBLIC, {"path": "$.stock", "gt": 0}]}, b'{"public": true}', "no value at $.stock"),
        ({"path": "$['a-b'][0].c", "prefix": "x"}, b'{"a-b": null}', 'no value at $["a-b"][0].c'),
    ],
)
def test_neither_request_is_sent_if_the_condition_cannot_be_evaluated(when, payload, why):
    fault = choose_request(entry(when), payload)
    assert fault.error_class is ErrorClass.BODY
    assert why in fault.detail


def test_when_condition_changes_the_destination_fingerprint():
    old, new = (
        Destination("a", "https://a.example/", requests=(each,)) for each in (RequestTemplate("*"), entry(PUBLIC))
    )
    assert fingerprint_input(old) != fingerprint_input(new)
