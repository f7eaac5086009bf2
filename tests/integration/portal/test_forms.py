"""Portal forms that are submitted twice, from a stale page or without a session, and the warnings after saving."""

import html
import random
import re
import string

import pytest
from aiohttp import web

from relay.operator.endpoints import secret_rotation, viewing
from tests.support.endpoints.rows import BLOCKING, URL, create_endpoint, job
from tests.support.web.portal import event, text

pytestmark = pytest.mark.usefixtures("names")

FORM = {"url": URL, "topics": "*", "key": "k"}
ELSEWHERE = "https://127.0.0.1:9/hooks"


def hidden(page):
    return dict(re.findall(r'type="hidden" name="(\w+)" value="(\w+)"', page.text))


async def urls(scope):
    return [each.url for each in await viewing.list_endpoints(scope, with_url=True)]


async def test_resubmitting_the_add_form_with_new_values_returns_409_and_offers_a_new_form(acme, customer):
    await customer.post("/endpoints/new", FORM)
    asked = await customer.post("/endpoints/new", FORM | {"url": ELSEWHERE})
    assert (asked.status_code, await urls(acme)) == (409, [URL])
    assert f"Nothing was saved, because this form has already added {URL}" in text(asked)
    assert f'value="{ELSEWHERE}"' in asked.text
    await customer.post("/endpoints/new", FORM | {"url": ELSEWHERE} | hidden(asked))
    assert await urls(acme) == [URL, ELSEWHERE]


async def test_form_distinguishes_an_invalid_field_from_reaching_the_endpoint_limit(acme, customer, connection):
    invalid = await customer.post("/endpoints/new", FORM | {"description": "x" * 1_025})
    assert "Nothing was saved. Correct the highlighted field." in text(invalid)
    assert '<span class="fault">has more than 1024 bytes</span>' in invalid.text
    await create_endpoint(acme)
    await connection.execute("UPDATE outbox.endpoint_setting SET max_per_tenant = 1")
    full = await customer.post("/endpoints/new", FORM)
    assert "Nothing was saved. You have reached the endpoint limit. Delete an endpoint first." in text(full)


async def test_changing_the_url_origin_requires_replacing_or_removing_the_headers(acme, customer):
    for decision, names in (({"headers": "X-New: 1"}, ["X-New"]), ({"remove_headers": "on"}, [])):
        name = await create_endpoint(acme, headers={"X-Key": "k3y"})
        refused = await customer.post(f"/endpoints/{name}/settings", FORM | {"url": ELSEWHERE})
        assert 'aria-describedby="headers-hint" aria-invalid="true"' in refused.text
        kept = await viewing.show(acme, name, with_url=True)
        assert (kept.url, kept.header_names) == (URL, ["X-Key"])
        await customer.post(f"/endpoints/{name}/settings", FORM | {"url": ELSEWHERE} | decision)
        saved = await viewing.show(acme, name, with_url=True)
        assert (saved.url, saved.header_names) == (ELSEWHERE, names)


async def test_submitting_the_rotate_form_twice_rotates_the_secret_once(acme, customer):
    name = await create_endpoint(acme)
    path = f"/endpoints/{name}/secret"
    form = hidden(await customer.get(path))
    first, second = [await customer.submit(path, form) for _ in range(2)]
    current = await secret_rotation.show_secret(acme, name)
    assert len(current.previous_until) == 1
    assert "The secret was rotated" in text(first)
    assert "Nothing was changed" in text(second)
    assert current.secret in text(second)


async def test_test_event_result_page_can_be_reloaded_only_in_the_same_session(acme, portal, customer, receiver):
    name = await create_endpoint(acme, receiver.url(), headers={"X-Key": "k3y"})
    path = (await customer.post(f"/endpoints/{name}/test")).headers["location"].removeprefix(customer.home)
    for _ in range(2):
        page = await customer.read(path)
        assert "Your endpoint accepted the test event" in page
        assert f"webhook-id: {receiver.arrivals[0].key}" in page
        assert ("X-Key: [withheld]" in page, "k3y" in page) == (True, False)
    assert len(receiver.arrivals) == 1
    assert "accepted" not in await (await portal.enter()).read(path)
    assert "accepted" not in await customer.read(path.replace(name, await create_endpoint(acme)))
    assert (await customer.get(f"/events/{path.partition('=')[2]}")).status_code == 404


async def test_test_event_result_url_stays_short_with_a_large_response_or_many_headers(acme, customer, receiver):
    noise = "".join(random.Random(1).choices(string.ascii_letters, k=8_000))

    async def respond(_):
        return web.Response(status=500, text=noise)

    receiver.responder = respond
    many = {noise[start : start + 400]: "1" for start in range(0, 8_000, 400)}
    for headers, shown in (({}, noise[:1_000]), (many, "HTTP 500")):
        name = await create_endpoint(acme, receiver.url(), headers=headers)
        location = (await customer.post(f"/endpoints/{name}/test")).headers["location"]
        assert len(location.partition("?")[2]) < 2_048
        page = await customer.read(location)
        assert shown in page
        assert "… Request Host:" in page


async def test_every_form_posted_after_the_session_ended_says_that_nothing_was_saved(
    acme, portal, customer, connection
):
    name, job_id = await create_endpoint(acme), await job(connection, "acme", BLOCKING, entity_key="order-1")
    paths = [
        page.path.replace("/events/{event}", event(job_id)) for page in portal.portal.pages if page.method == "POST"
    ]
    for ending in ("UPDATE outbox.portal_session SET expires_at = now()", "DELETE FROM outbox.portal_session"):
        await connection.execute(ending)
        for path in paths:
            assert "Nothing was saved" in text(await customer.post(path.format(endpoint=name))), path
        assert "Nothing was saved" not in text(await customer.get("/"))


async def test_expired_session_shows_the_submitted_values_escaped_and_without_headers(customer, connection):
    await connection.execute("UPDATE outbox.portal_session SET expires_at = now()")
    form = FORM | {"description": "<img src=x>", "headers": "X-Key: k3y"}
    page = await customer.post("/endpoints/new", form)
    assert (URL in text(page), "<img src=x>" in text(page)) == (True, True)
    assert ("<img src=x" in page.text, "k3y" in page.text) == (False, False)
    assert URL not in text(await customer.post("/endpoints/new", form, Origin="https://other.example"))


async def test_duplicate_or_blocked_url_is_saved_with_a_warning(acme, customer, names):
    names["intranet.test"] = ["10.1.2.3"]
    assert 'role="alert"' not in (await customer.submit("/endpoints/new", FORM)).text
    duplicate = await customer.submit("/endpoints/new", FORM | {"key": "other"})
    assert "Another of your endpoints has the same URL" in text(duplicate)
    name = await create_endpoint(acme)
    refused = await customer.submit(f"/endpoints/{name}/settings", FORM | {"url": "https://intranet.test/"})
    assert "The settings were saved. The URL's host does not resolve to an allowed IP address" in text(refused)
    assert "10.1.2.3" not in refused.text


async def test_every_example_on_the_endpoint_form_is_valid_input(customer):
    page = (await customer.get("/endpoints/new")).text
    examples = re.findall(r'name="(\w+)"[^>]* placeholder="([^"]+)"', page)
    examples += [("filter", each) for each in re.findall(r"<code>([{\[].*?)</code>", page)]
    assert {name for name, _ in examples} == {"url", "headers", "filter"}
    for name, example in examples:
        response = await customer.post("/endpoints/new", FORM | {"key": "", name: html.unescape(example)})
        assert response.status_code == 303, example


async def test_every_example_in_a_validation_error_is_valid_input(customer):
    # Each case is a field, an invalid value, a regex that extracts the examples from the error message, and a template
    # that turns an example into a complete value.
    for name, invalid, pattern, around in (
        ("filter", "[]", r"such as (\{.*\})", "%s"),
        ("filter", '{"eq": 1}', r"such as (\{.*\})", "%s"),
        ("filter", '{"all": []}', r"such as (\[.*\])", '{"all": %s}'),
        ("filter", '{"path": "$.a", "in": 1}', r"such as (\[.*\])", '{"path": "$.a", "in": %s}'),
        ("filter", '{"path": "a", "eq": 1}', r"\$[^ ,;]+", '{"path": "%s", "eq": 1}'),
        ("headers", "no colon", r" as (.*)", "%s"),
        ("url", "ftp://a.example", r"https://\S+", "%s"),
        ("url", "https:///hooks", r"https://\S+", "%s"),
    ):
        page = await customer.post("/endpoints/new", FORM | {name: invalid})
        examples = re.findall(pattern, html.unescape(re.search(r'class="fault">(.*?)</span>', page.text)[1]))
        assert examples, invalid
        for example in examples:
            response = await customer.post("/endpoints/new", FORM | {"key": "", name: around % example})
            assert response.status_code == 303, example
    time = re.search(r"such as ([\d :-]+)", text(await customer.get("/events?since=soon")))[1]
    assert (await customer.get(f"/events?since={time}")).status_code == 200
