"""How `requests` entries determine the HTTP method and path for a job."""

import posixpath
import random
from dataclasses import replace
from urllib.parse import unquote

import pytest

from relay.engine.deliver.outcome import decide_outcome
from relay.model.delivery import ErrorClass, RequestError, Response
from relay.model.destination import Destination, RequestTemplate
from relay.rules.requests.headers import build_headers
from relay.rules.requests.method_and_path import (
    DEFAULT_TEMPLATE,
    PING_TEMPLATE,
    append_path,
    find_template,
    render_path,
    sort_by_precedence,
)
from tests.support.doc_examples.wire import JOB

PUT = RequestTemplate("*", "PUT", "/{entity_id}")
SEARCH = Destination("search", "https://search.example/docs", requests=(PUT,), permanent_statuses=frozenset({404}))


def decided(result, form=PUT):
    return decide_outcome(JOB, result, SEARCH, duration_s=0.0, jitter=0.0, now_epoch_s=0.0, template=form).settlement


@pytest.mark.parametrize(
    ("topic", "entry"), [("a.b.c", "a.b.c"), ("a.b.d", "a.b.*"), ("a.b", "a.b"), ("a.x", "a.*"), ("ab", "*")]
)
def test_most_specific_requests_entry_applies_regardless_of_order(topic, entry):
    forms = [RequestTemplate(each, "PUT") for each in ("*", "a.*", "a.b", "a.b.*", "a.b.c")]
    assert {find_template(sort_by_precedence(each), topic).topic for each in (forms, forms[::-1])} == {entry}


def test_job_without_a_matching_entry_uses_the_default_template():
    assert find_template([replace(PUT, topic="a.*")], "b") is DEFAULT_TEMPLATE
    assert find_template([PUT], "relay.job.dead") is DEFAULT_TEMPLATE


def test_wildcard_entries_do_not_apply_to_relay_ping():
    patterns, own = [RequestTemplate("relay.*", "DELETE"), PUT], RequestTemplate("relay.ping", "PUT", "/ping")
    assert [find_template(each, "relay.ping") for each in ([], patterns, [*patterns, own])] == [
        DEFAULT_TEMPLATE,
        PING_TEMPLATE,
        own,
    ]


def test_each_path_value_is_percent_encoded_as_one_segment():
    form = replace(PUT, path="/{database}/{tenant}/{entity_key}/{entity_id}.json")
    job = replace(JOB, tenant="{entity_id} ä", entity_key="t:a:/%?#\r\n..")
    key = "a%3A%2F%25%3F%23%0D%0A.."
    assert render_path(form, job, "north").path == f"/north/%7Bentity_id%7D%20%C3%A4/t%3A{key}/{key}.json"


@pytest.mark.parametrize(
    ("path", "key", "why"),
    [
        ("/{entity_key}", None, "the job has no entity key"),
        ("/{entity_id}", "order-42", "the job has no entity key with a colon"),
        ("/{tenant}", "t:1", "the job has no tenant"),
        ("/{entity_id}", "t:", "{entity_id} is empty"),
        *(("/{entity_id}", f"t:{each}", "{entity_id} is . or ..") for each in (".", "..", "../a", "a/./b", "a\\..")),
        *(("/{entity_id}", f"t:{each}", "{entity_id} ends with a slash") for each in ("/", "a/", "a\\")),
    ],
)
def test_unusable_path_value_makes_a_dead_letter_with_the_reason(path, key, why):
    settlement = decided(render_path(replace(PUT, path=path), replace(JOB, entity_key=key, tenant=None), ""))
    assert (settlement.status, settlement.failure.error_class) == ("dead", ErrorClass.PATH)
    assert settlement.failure.detail.startswith(f"PUT {path} was not sent: {why}")


def test_path_value_cannot_escape_the_base_path_even_if_the_server_decodes_it_first():
    rng, sent = random.Random(1), 0
    for _ in range(3_000):
        value = "".join(rng.choices([".", "..", "/", "\\", "%2e", "%2F", "?", "#", "a"], k=rng.randrange(6)))
        form = render_path(PUT, replace(JOB, entity_key=f"t:{value}"), "")
        if not isinstance(form, RequestError):
            sent += 1
            decoded = unquote(append_path("/docs", form.path)).replace("\\", "/")
            assert posixpath.normpath(decoded).startswith("/docs/"), value
            assert not decoded.endswith("/"), value
    assert sent > 1_000


@pytest.mark.parametrize(
    ("url", "joined"),
    [("http://a", "http://a/1"), ("http://a/", "http://a/1"), ("http://a/b/?c=/", "http://a/b/1?c=/")],
)
def test_template_path_is_inserted_between_the_urls_path_and_query(url, joined):
    assert (append_path(url, "/1"), append_path(url, "")) == (joined, url)


@pytest.mark.parametrize("status", [404, 410])
def test_also_delivered_setting_overrides_permanent_statuses_and_the_pause_after_a_410(status):
    settlement = decided(Response(status, {}, b""), replace(PUT, also_delivered=(404, 410)))
    assert (settlement.status, settlement.http_status, settlement.pauses_destination) == ("done", status, False)
    assert decided(Response(status, {}, b"")).status != "done"


def test_redirect_location_is_compared_with_the_rendered_path():
    settlement = decided(Response(301, {"location": "/docs/42/"}, b""), replace(PUT, path="/42"))
    assert settlement.failure.detail.endswith("the new URL has a trailing slash")


def test_content_type_is_omitted_for_an_empty_body_only_if_requests_is_configured():
    empty, plain = replace(JOB, body=b""), replace(SEARCH, requests=())
    cases = (empty, SEARCH), (JOB, SEARCH), (empty, plain)
    assert ["Content-Type" in dict(build_headers(*each, 0)) for each in cases] == [False, True, True]


@pytest.mark.parametrize(
    ("url", "path", "expected"),
    [("/docs/", "?a=1", "/docs/?a=1"), ("/docs?", "?a=1", "/docs?a=1"), ("/docs/?k=v", "/7?a=1", "/docs/7?k=v&a=1")],
)
def test_template_query_parameters_are_appended_to_those_of_the_url(url, path, expected):
    assert append_path(url, path) == expected


def test_query_value_may_contain_dot_segments_but_cannot_add_a_parameter():
    form = render_path(replace(PUT, path="?id={entity_id}"), replace(JOB, entity_key="t:../&all=1#/"), "")
    assert form.path == "?id=..%2F%26all%3D1%23%2F"


@pytest.mark.parametrize(("path", "key"), [("?id={entity_id}", "t:"), ("/{entity_id}?a=1", "t:..")])
def test_empty_or_dot_dot_value_is_rejected_in_a_template_with_a_query(path, key):
    assert render_path(replace(PUT, path=path), replace(JOB, entity_key=key), "").error_class is ErrorClass.PATH
