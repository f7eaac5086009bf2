"""Guarantee 5: unmodified payloads. The relay signs and sends the inserted bytes, unless a body template is set."""

import base64
import hashlib
import hmac

import pytest
from standardwebhooks import Webhook

from relay import __version__
from tests.support.installation import SECRET, Installation
from tests.support.modes import Mode, modes
from tests.support.payloads import BYTES, JSON
from tests.support.queries import Connection, rows, until
from tests.support.receiver import Arrival, Receiver
from tests.support.retries import stage_recovery


async def test_job_arrives_with_its_exact_payload_a_valid_signature_and_the_expected_headers(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.environment["TOKEN"] = "Bearer abc"
    installation.configure({"shop": {"url": receiver.url("/in?v=1"), "headers": {"Authorization": {"env": "TOKEN"}}}})
    await installation.start()
    payload = '{"a" : 1.0, "a":2,  "big": 12345678901234567890, "name": "Müller \U0001f680"}'
    trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
    await connection.execute(
        "INSERT INTO outbox.job"
        " (topic, destination, entity_key, payload, headers, idempotency_key, traceparent, tracestate)"
        " VALUES ('order.paid', 'shop', 'Müller 42', %s, '{\"X-Tenant\": \"acme\"}', 'order-42', %s, 'vendor=1')",
        (payload, trace),
    )
    [arrival] = await receiver.wait_for(1)
    assert (arrival.path, arrival.body) == ("/in", payload.encode())
    headers = {name.lower(): text for name, text in arrival.headers.items()}
    Webhook(SECRET).verify(arrival.body, headers)
    assert headers.pop("webhook-timestamp").isdigit()
    assert headers.pop("webhook-signature").startswith("v1,")
    assert headers == {
        "host": f"127.0.0.1:{receiver.port}",
        "content-length": str(len(payload.encode())),
        "content-type": "application/json",
        "user-agent": f"outbox-relay/{__version__}",
        "idempotency-key": "order-42",
        "webhook-id": "order-42",
        "traceparent": trace,
        "tracestate": "vendor=1",
        "relay-topic": "order.paid",
        "relay-entity-key": "M%C3%BCller%2042",
        "relay-sequence": "1",
        "relay-attempt": "1",
        "authorization": "Bearer abc",
        "x-tenant": "acme",
        "accept": "*/*",
    }
    await until(connection, "SELECT status = 'done' FROM outbox.job")


def is_signed(arrival: Arrival) -> bool:
    """Verifies the signature manually, because the standardwebhooks library accepts only UTF-8 bodies."""
    content = f"{arrival.headers['webhook-id']}.{arrival.headers['webhook-timestamp']}.".encode() + arrival.body
    digest = hmac.digest(base64.b64decode(SECRET.removeprefix("whsec_")), content, hashlib.sha256)
    return arrival.headers["webhook-signature"] == "v1," + base64.b64encode(digest).decode()


@modes("single", "endpoint")
@pytest.mark.parametrize("attempt", ["first", "early"])
async def test_every_payload_and_body_arrives_unchanged_and_signed(
    mode: Mode, connection: Connection, receiver: Receiver, attempt: str
) -> None:
    await mode.configure("shop")
    inserted = {}
    for name, payload in JSON.items():
        [job] = await mode.insert("shop", payload=payload)
        inserted[job] = name, ("application/json", payload.encode())
    for name, body in BYTES.items():
        [job] = await mode.insert("shop", body=body, content_type="image/x-raw")
        inserted[job] = name, ("image/x-raw", body)
    if attempt == "early":
        await stage_recovery(connection, [*inserted])

    await mode.start()
    await mode.delivered()

    assert sorted(each.sequence for each in receiver.arrivals) == sorted(inserted)
    for arrival in receiver.arrivals:
        name, expected = inserted[arrival.sequence]
        assert (arrival.headers["Content-Type"], arrival.body) == expected, name
        assert is_signed(arrival), name
    assert await rows(connection, "SELECT DISTINCT attempts FROM outbox.job") == [(4 if attempt == "early" else 1,)]
