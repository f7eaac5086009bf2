"""The Standard Webhooks libraries for Python and JavaScript verify the relay's signatures."""

import base64
import hashlib
import hmac

import pytest

from relay.rules.requests.signing import secret_bytes, signature
from tests.support.installation import SECRET
from tests.support.payloads import JSON
from tests.support.receiver import OK, Connection, Handler
from tests.system.receivers.hostile import NEW_SECRET, Receivers
from tests.system.receivers.verifiers import Delivery, Verifier, javascript, python

pytestmark = pytest.mark.linux

LIBRARIES = pytest.mark.parametrize(
    "verified", [python, pytest.param(javascript, marks=pytest.mark.needs("node", "npm"))]
)

# The example in the libraries' documentation.
SECRET_OF_THE_LIBRARIES = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
ID, TIMESTAMP_S, BODY = "msg_p5jXN8AQM9LWM0D4loKWxJek", 1614265330, b'{"test": 2432232314}'
SIGNATURE = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="

# The specification's example has the signed content, but not the secret.
CONTENT_OF_THE_SPECIFICATION = (
    b'msg_2KWPBgLlAfxdpx2AI54pPJ85f4W.1674087231.{"type":"contact.created","timestamp":"2022-11-03T20:26:10.344522Z",'
    b'"data":{"id":"1f81eb52-5198-4599-803e-771906343485"}}'
)


def recording(arrived: list[Delivery], *responses: bytes) -> Handler:
    """Returns a handler that records requests, sends these responses in order, and then repeats the last one."""
    left = list(responses)

    async def handler(connection: Connection) -> None:
        head, body = await connection.request()
        lines = head.decode("ascii").split("\r\n")[1:-2]
        headers = {name.lower(): value for name, value in (line.split(": ", 1) for line in lines)}
        arrived.append(Delivery(SECRET, headers, body))
        await connection.write(left.pop(0) if len(left) > 1 else left[0])

    return handler


def as_seen_with(delivery: Delivery, secret: str = SECRET, *, now_s: float | None = None) -> Delivery:
    """Returns the delivery as seen by a receiver with another secret or clock."""
    return Delivery(secret, delivery.headers, delivery.body, delivery.now_s if now_s is None else now_s)


@LIBRARIES
def test_signature_matches_the_example_published_by_the_standard_webhooks_libraries(verified: Verifier) -> None:
    ours = signature([secret_bytes(SECRET_OF_THE_LIBRARIES)], ID, TIMESTAMP_S, BODY)
    assert ours == SIGNATURE
    headers = {"webhook-id": ID, "webhook-timestamp": str(TIMESTAMP_S), "webhook-signature": ours}
    assert verified([Delivery(SECRET_OF_THE_LIBRARIES, headers, BODY, TIMESTAMP_S)]) == [True]


def test_signed_content_matches_the_standard_webhooks_specification_example() -> None:
    key, timestamp_s, body = CONTENT_OF_THE_SPECIFICATION.split(b".", 2)
    secret = bytes(range(32))
    digest = hmac.digest(secret, CONTENT_OF_THE_SPECIFICATION, hashlib.sha256)
    assert signature([secret], key.decode(), int(timestamp_s), body) == "v1," + base64.b64encode(digest).decode()


@LIBRARIES
async def test_library_verifies_each_json_payload_and_rejects_a_modified_body(
    receivers: Receivers, verified: Verifier
) -> None:
    arrived: list[Delivery] = []
    destination = receivers.destination()
    payloads = {**JSON, "spaces only inside a text": '"  "'}
    for payload in payloads.values():
        assert (await receivers.deliver(destination, recording(arrived, OK), payload=payload)).status == "done"
    assert [each.body.decode() for each in arrived] == list(payloads.values())
    assert verified(arrived) == [True] * len(payloads)
    rewritten = [Delivery(SECRET, each.headers, each.body + b" ") for each in arrived]
    assert verified(rewritten) == [False] * len(payloads)


@LIBRARIES
async def test_library_verifies_empty_nul_and_unicode_text_bodies(receivers: Receivers, verified: Verifier) -> None:
    arrived: list[Delivery] = []
    destination = receivers.destination()
    for body in (b"", b"\0", "Grüße, 🦄\r\n".encode(), b"\xef\xbb\xbf{}"):
        handler = recording(arrived, OK)
        assert (await receivers.deliver(destination, handler, body=body, content_type="text/plain")).status == "done"
    # The libraries reject bodies that are not UTF-8, so binary bodies are not tested here.
    assert verified(arrived) == [True] * 4


@LIBRARIES
async def test_both_secrets_verify_during_a_rotation(receivers: Receivers, verified: Verifier) -> None:
    arrived: list[Delivery] = []
    assert (await receivers.deliver(receivers.destination("rotating"), recording(arrived, OK))).status == "done"
    [delivery] = arrived
    assert delivery.headers["webhook-signature"].count("v1,") == 2
    unknown = "whsec_" + base64.b64encode(b"a secret that no receiver knows").decode()
    assert verified([as_seen_with(delivery, secret) for secret in (SECRET, NEW_SECRET, unknown)]) == [True, True, False]


@LIBRARIES
async def test_each_attempt_is_signed_with_a_fresh_timestamp(receivers: Receivers, verified: Verifier) -> None:
    arrived: list[Delivery] = []
    handler = recording(arrived, b"HTTP/1.1 500 X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", OK)
    assert (await receivers.deliver(receivers.destination("later"), handler, max_attempts=2)).status == "done"
    first, second = arrived
    assert (first.headers["webhook-id"], first.body) == (second.headers["webhook-id"], second.body)
    assert int(second.headers["webhook-timestamp"]) > int(first.headers["webhook-timestamp"])
    assert verified([first, second]) == [True, True]
    # Five minutes after the second attempt, a receiver accepts its signature but not the first one's.
    clock_s = float(second.headers["webhook-timestamp"]) + 300
    assert verified([as_seen_with(first, now_s=clock_s), as_seen_with(second, now_s=clock_s)]) == [False, True]
