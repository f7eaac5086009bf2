"""The Topics page and the OpenAPI download."""

import dataclasses

import pytest

from tests.support.endpoints.policy import policy
from tests.support.endpoints.rows import create_endpoint
from tests.support.topic_schemas import ORDER, load_valid
from tests.support.web.portal import site, text

MARKUP = "<script>alert(1)</script>"
HOSTILE = {"properties": {MARKUP: {"type": "string", "format": MARKUP, "description": MARKUP, "enum": [MARKUP]}}}
SCHEMAS = {"order.paid": ORDER, "invoice.sent": HOSTILE, "unsynced": {"properties": {"unsynced": {}}}}
SIGNATURE = {"header": "X-Signature", "timestamp_header": "X-Time", "id_header": "X-Id", "topic_header": "X-Topic"}


@pytest.fixture(scope="module")
async def _site(_scope):
    scope = dataclasses.replace(_scope, policy=policy(signatures=[SIGNATURE]))
    async with site(scope, schemas=load_valid(SCHEMAS)) as found:
        yield found


async def test_topics_page_shows_fields_and_the_example(customer):
    page = await customer.read("/topics")
    assert "order_id Required integer The order's number." in page
    assert "Has the same fields as items[]." in page
    assert '"order_id": 42' in page


async def test_markup_in_a_schema_is_shown_as_text(customer):
    response = await customer.get("/topics")
    assert (MARKUP in response.text, text(response).count(MARKUP)) == (False, 4)


@pytest.mark.parametrize("path", ["/topics", "/topics/openapi.json"])
async def test_schema_of_a_topic_outside_the_stored_catalog_is_hidden(customer, path):
    content = (await customer.get(path)).text.lower()
    assert ("order_id" in content, "unsynced" in content) == (True, False)


async def test_read_only_session_can_download_the_catalog(portal):
    response = await (await portal.enter(read_only=True)).get("/topics/openapi.json")
    assert response.headers["content-disposition"].startswith("attachment")
    assert list(response.json()["webhooks"]) == ["invoice.sent", "order.paid", "order.shipped"]


async def test_required_headers_in_the_download_are_those_of_a_real_request(acme, customer, receiver):
    await customer.submit(f"/endpoints/{await create_endpoint(acme, receiver.url('/'))}/test")
    [arrival] = receiver.arrivals
    standard = {"host", "accept", "user-agent", "content-type", "content-length"}
    headers = (await customer.get("/topics/openapi.json")).json()["components"]["parameters"].values()
    sent = {name.lower() for name in arrival.headers} - standard
    assert {each["name"].lower() for each in headers if each["required"]} <= sent
    assert sent <= {each["name"].lower() for each in headers}
