"""Sending a test event to a customer endpoint."""

import pytest
from aiohttp import web
from standardwebhooks import Webhook

from relay.endpoints.scope import TenantScope
from relay.errors import InvalidFieldError, QuotaExceededError, RelayError
from relay.operator.endpoints import administration, secret_rotation
from relay.operator.endpoints.trial import send_test
from tests.support.endpoints.policy import policy
from tests.support.endpoints.rows import create_endpoint, with_policy
from tests.support.receiver import Arrival, Receiver


async def test_test_event_is_signed_with_the_old_and_new_secret_after_a_rotation(
    acme: TenantScope, receiver: Receiver
) -> None:
    name = await create_endpoint(acme, receiver.url(), topics=["order.*"])
    secrets = [
        (await secret_rotation.show_secret(acme, name)).secret,
        (await secret_rotation.rotate(acme, name)).secret,
    ]
    tried = await send_test(acme, name)
    assert (tried.delivered, tried.status, tried.topic) == (True, 204, "order.paid")
    [arrival] = receiver.arrivals
    assert [Webhook(each).verify(arrival.body, dict(arrival.headers)) for each in secrets] == [{"order_id": 42}] * 2
    assert arrival.headers["Relay-Test"] == "true"


async def test_test_event_response_is_truncated_decoded_and_redacted(acme: TenantScope, receiver: Receiver) -> None:
    async def echo(arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=500, body=b"\xff" + arrival.target.encode() + b"x" * 10_000)

    receiver.responder = echo
    tried = await send_test(acme, await create_endpoint(acme, receiver.url("/hunter2-long-path")))
    assert (tried.delivered, tried.status) == (False, 500)
    assert tried.response.startswith("\ufffd[withheld]xxx")
    assert len(tried.response) <= 4096


async def test_test_event_fails_while_n8n_starts(acme: TenantScope, receiver: Receiver) -> None:
    async def starting(_arrival: Arrival) -> web.StreamResponse:
        return web.Response(text="n8n is starting up. Please wait", content_type="text/html")

    receiver.responder = starting
    tried = await send_test(acme, await create_endpoint(acme, receiver.url()))
    assert (tried.delivered, tried.status) == (False, 200)
    assert "n8n is starting" in str(tried.error)


async def test_egress_error_does_not_reveal_the_resolved_address(acme: TenantScope, receiver: Receiver) -> None:
    public = with_policy(acme, template=policy(egress="public").template)
    tried = await send_test(public, await create_endpoint(public, f"http://localhost:{receiver.port}/"))
    assert str(tried.error).startswith("egress")
    assert not any(address in str(tried) for address in ("127.0.0.1", "::1"))
    assert receiver.arrivals == []


async def test_test_events_are_rate_limited_per_tenant(
    acme: TenantScope, globex: TenantScope, receiver: Receiver
) -> None:
    one, other = with_policy(acme, tests_per_hour=1), with_policy(globex, tests_per_hour=1)
    with pytest.raises(InvalidFieldError, match="topic"):
        await send_test(one, await create_endpoint(one, receiver.url()), "internal.topic")
    await send_test(one, await create_endpoint(one, receiver.url()))
    with pytest.raises(QuotaExceededError):
        await send_test(one, await create_endpoint(one, receiver.url()))
    await send_test(other, await create_endpoint(other, receiver.url()))
    assert len(receiver.arrivals) == 2


async def test_test_event_is_rejected_for_an_endpoint_that_an_operator_disabled(
    acme: TenantScope, receiver: Receiver
) -> None:
    name = (await administration.disable(acme, await create_endpoint(acme, receiver.url()))).name
    with pytest.raises(RelayError, match="the operator has disabled"):
        await send_test(acme, name)
    assert receiver.arrivals == []


async def test_test_event_result_lists_the_sent_headers_with_custom_values_redacted(
    acme: TenantScope, receiver: Receiver
) -> None:
    tried = await send_test(acme, await create_endpoint(acme, receiver.url("/hunter2"), headers={"X-Pin": "1234"}))
    assert tried.request_headers == {**receiver.arrivals[0].headers, "X-Pin": "[withheld]"}
    assert "hunter2" not in str(tried)
