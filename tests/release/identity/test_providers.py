"""The HTTP sender with identity providers that are slow, hang or fail."""

import asyncio
import threading

import pytest
from aiohttp import web

from relay.http.auth import cloud_identities
from relay.http.sender import Sender
from relay.model.delivery import Response
from relay.model.destination import AwsIdentity, AzureIdentity, Destination, GoogleIdentity
from relay.rules.access import token_renewal
from tests.support.receiver import accept
from tests.support.waiting import eventually

GOOGLE = GoogleIdentity("https://shop.example")
TOO_LATE = "no Google ID token: no response before the deadline"


@pytest.fixture
async def send(receiver):
    async with Sender() as sender:

        async def send(auth, **settings):
            result = await sender.send(Destination("shop", receiver.url(), auth=auth, **settings), [], b"{}")
            return result.status if isinstance(result, Response) else result.detail

        yield send


def threads():
    return {each for each in threading.enumerate() if each.name == "identity"}


async def test_token_is_renewed_in_the_background_while_requests_use_the_old_token(send, google, receiver, monkeypatch):
    monkeypatch.setattr(token_renewal, "RENEWAL_FRACTION", 0.0)
    assert await send(GOOGLE) == 204
    with google.slow():
        assert await asyncio.gather(*(send(GOOGLE) for _ in range(20))) == [204] * 20
        await asyncio.to_thread(google.wait_for, 2)
        assert len(google.calls) == 2
        assert {each.headers["Authorization"] for each in receiver.arrivals} == {f"Bearer {google.issued[0]}"}
    while receiver.arrivals[-1].headers["Authorization"] == f"Bearer {google.issued[0]}":
        assert await send(GOOGLE) == 204


async def test_aws_signatures_switch_to_renewed_credentials(send, aws, receiver, monkeypatch):
    monkeypatch.setattr(token_renewal, "RENEWAL_FRACTION", 0.0)
    aws.lifetime_s = 50  # so short that botocore renews the credentials on every call
    while len({each.headers["X-Amz-Security-Token"] for each in receiver.arrivals}) < 2:
        assert await send(AwsIdentity("lambda")) == 204


async def test_requests_succeed_during_a_provider_outage_while_the_token_is_valid(send, google, monkeypatch):
    monkeypatch.setattr(token_renewal, "RENEWAL_FRACTION", 0.0)
    assert await send(GOOGLE) == 204
    google.token_response = 404, ""
    while len(google.calls) < 2:
        assert await send(GOOGLE) == 204
    assert [await send(GOOGLE) for _ in range(20)] == [204] * 20


async def test_token_rejected_with_401_is_replaced_within_the_same_attempt(send, google, receiver):
    async def refuse_the_first(arrival):
        return web.Response(status=401 if arrival.headers["Authorization"].endswith(google.issued[0]) else 204)

    receiver.responder = refuse_the_first
    assert await send(GOOGLE) == 204
    assert [each.status for each in receiver.arrivals] == [401, 204]


async def test_time_spent_fetching_a_token_does_not_shorten_the_receivers_deadline(send, google, receiver):
    async def slow(arrival):
        await asyncio.sleep(1.6)
        return await accept(arrival)

    assert await send(GoogleIdentity("imports-the-library")) == 204
    receiver.responder = slow
    with google.slow():
        sending = asyncio.create_task(send(GOOGLE, deadline_s=3))
        await asyncio.sleep(1.6)
    assert await sending == 204


async def test_hanging_provider_uses_limited_threads_and_does_not_delay_other_providers(send, google, azure):
    before = threads()
    with google.slow():
        found = await asyncio.gather(*(send(GoogleIdentity(f"audience-{n}"), deadline_s=0.3) for n in range(24)))
        assert set(found) == {TOO_LATE}
        await asyncio.to_thread(google.wait_for, cloud_identities.MAX_THREADS)
        assert len(threads() - before) == cloud_identities.MAX_THREADS
        assert await send(AzureIdentity("api://orders/.default")) == 204
    assert len(azure.calls) == 1
    assert [await send(GoogleIdentity(f"audience-{n}")) for n in range(24)] == [204] * 24


async def test_number_of_abandoned_hanging_token_requests_is_limited(send, aws, tmp_path, monkeypatch):
    started, hangs = tmp_path / "started", tmp_path / "hangs"
    hangs.touch()
    script = f"echo >> {started}; while test -e {hangs}; do sleep 0.05; done"
    (tmp_path / "profile").write_text(f"[default]\ncredential_process = sh -c '{script}'\n")
    identity = AwsIdentity("lambda")
    with monkeypatch.context() as patch:
        patch.setattr(token_renewal, "ABANDON_AFTER_S", 0.2)
        patch.setenv("AWS_CONFIG_FILE", str(tmp_path / "profile"))
        patch.delenv("AWS_WEB_IDENTITY_TOKEN_FILE")
        try:
            found = [await send(identity) for _ in range(token_renewal.MAX_ABANDONED + 2)]
            await eventually(lambda: started.exists() and len(started.read_text()) >= token_renewal.MAX_ABANDONED)
        finally:
            hangs.unlink()
    assert ["are hanging" in each for each in found] == [False] * token_renewal.MAX_ABANDONED + [True] * 2

    async def is_accepted():
        return await send(identity) == 204

    await eventually(is_accepted)
    assert len(started.read_text()) == token_renewal.MAX_ABANDONED
    assert aws.issued
