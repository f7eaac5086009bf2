"""`relay listen`, tested with requests from the relay's own HTTP client."""

import asyncio
import json
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field, fields, replace
from datetime import UTC, datetime
from typing import Any
from urllib.parse import urlsplit

import pytest
from aiohttp import web

from relay.errors import ConfigError
from relay.http.sender import Sender
from relay.local.listen import Behavior, Listener
from relay.local.received import Received
from relay.model.delivery import Job, RequestError, RequestResult, Response
from relay.model.destination import Destination, RequestTemplate
from relay.rules.requests.headers import build_headers
from tests.support.doc_examples.wire import JOB
from tests.support.ports import free_port
from tests.support.receiver import Arrival, Receiver, status

SECRET, OTHER = b"s" * 32, b"o" * 32


@dataclass
class Listening:
    """A listener running in a thread, and the requests that it has printed."""

    listener: Listener
    requests: list[Received] = field(default_factory=list)
    printed: threading.Event = field(default_factory=threading.Event)
    #: While a test holds this lock, printing blocks, as it does on a full pipe.
    output: threading.Lock = field(default_factory=threading.Lock)

    async def send(
        self, job: Job = JOB, *, secret: bytes | None = SECRET, age_s: int = 0, deadline_s: float = 15.0
    ) -> RequestResult:
        """Sends a delivery as a replica does, and returns the response or error."""
        secrets = () if secret is None else (secret,)
        url = f"{self.listener.url}/hooks"
        destination = Destination("billing", url, secrets=secrets, deadline_s=deadline_s)
        async with Sender() as sender:
            return await sender.send(destination, build_headers(job, destination, int(time.time()) - age_s), job.body)


Listen = Callable[..., Listening]


@pytest.fixture
def listen() -> Iterator[Listen]:
    """A function that starts a listener with the given `Behavior` options."""
    with ExitStack() as stack:

        def start(**behaviour: Any) -> Listening:
            def show(received: Received) -> str:
                listening.requests.append(received)
                listening.printed.set()
                with listening.output:
                    return received.as_text()

            listening = Listening(stack.enter_context(Listener(0, Behavior(**behaviour), show)))
            thread = threading.Thread(target=listening.listener.run)
            thread.start()
            stack.callback(thread.join)
            stack.callback(listening.listener.shutdown)
            return listening

        yield start


async def test_delivery_is_verified_printed_and_accepted(listen: Listen, capsys: pytest.CaptureFixture[str]) -> None:
    listening = listen(secrets=(OTHER, SECRET))
    assert await listening.send() == Response(204, {}, b"")
    [received] = listening.requests
    assert (received.topic, received.entity_key, received.sequence) == ("order.paid", "order-42", 7)
    assert (received.signature, received.status, received.body) == ("valid", 204, JOB.body.decode())
    printed = capsys.readouterr().out
    assert "  Relay-Topic: order.paid\n" in printed
    assert '    "name": "Müller",\n' in printed
    assert "\nsignature valid\nreturned 204, after " in printed


@pytest.mark.parametrize(
    ("delivery", "why"),
    [
        ({"secret": OTHER}, "invalid: the destination signs with another secret"),
        ({"secret": None}, "missing: the destination has no secrets"),
        ({"age_s": 400}, "invalid: webhook-timestamp is 4"),
    ],
)
async def test_invalid_or_missing_signature_gets_401_with_an_explanation(
    listen: Listen, delivery: dict[str, Any], why: str
) -> None:
    listening = listen(secrets=(SECRET,))
    response = await listening.send(**delivery)
    assert isinstance(response, Response)
    assert response.status == 401
    assert response.body.decode().startswith(f"signature {why}")
    assert listening.requests[0].signature.startswith(why)


async def test_out_of_order_detection_is_per_database(listen: Listen) -> None:
    listening = listen()
    for database, sequence in (("north", 9), ("south", 7), ("north", 8)):
        await listening.send(replace(JOB, id=sequence, idempotency_key=str(sequence), database_name=database))
    assert [each.out_of_order for each in listening.requests] == [False, False, True]


async def test_duplicate_and_out_of_order_requests_are_reported(
    listen: Listen, capsys: pytest.CaptureFixture[str]
) -> None:
    listening = listen()
    later = replace(JOB, id=9, idempotency_key="later")
    for job in (later, JOB, JOB, replace(JOB, idempotency_key="another entity", entity_key="order-1")):
        await listening.send(job)
    found = [(each.duplicate, each.out_of_order) for each in listening.requests]
    assert found == [(False, False), (False, True), (True, True), (False, False)]
    printed = capsys.readouterr().out
    assert printed.count("\nduplicate: ") == 1
    assert printed.count("\nout of order: ") == 2


async def test_retry_of_a_rejected_request_is_not_reported_as_a_duplicate(listen: Listen) -> None:
    listening = listen(refuse=b"19.990")
    responses = [await listening.send(), await listening.send()]
    assert [each.status for each in responses if isinstance(each, Response)] == [422, 422]
    assert [each.duplicate for each in listening.requests] == [False, False]


async def test_forwarding_passes_the_request_and_response_through_unchanged(listen: Listen, receiver: Receiver) -> None:
    async def busy(_: Arrival) -> web.Response:
        return web.Response(status=503, headers={"Retry-After": "7"}, text="later")

    receiver.responder = busy
    listening = listen(forward=urlsplit(receiver.url("")))
    response = await listening.send()
    assert isinstance(response, Response)
    assert (response.status, response.headers["retry-after"], response.body) == (503, "7", b"later")
    [arrival] = receiver.arrivals
    assert (arrival.path, arrival.body, arrival.key) == ("/hooks", JOB.body, JOB.idempotency_key)
    assert arrival.headers["webhook-signature"] == listening.requests[0].headers["webhook-signature"]


async def test_forwarded_response_is_printed_uncompressed(listen, receiver):
    async def compress_if_accepted(_):
        response = web.Response(status=422, text="email is invalid")
        response.enable_compression()
        return response

    receiver.responder = compress_if_accepted
    listening = listen(forward=urlsplit(receiver.url("")))
    await listening.send(replace(JOB, headers={"Accept-Encoding": "gzip, deflate"}))
    assert "email is invalid" in listening.requests[0].as_text()


async def test_duplicate_option_forwards_a_request_twice(listen: Listen, receiver: Receiver) -> None:
    receiver.responder = status(200)
    listening = listen(forward=urlsplit(receiver.url("/own")), duplicate=1.0)
    await listening.send()
    assert [(each.path, each.key) for each in receiver.arrivals] == [("/own", JOB.idempotency_key)] * 2


async def test_unreachable_forward_target_returns_502_with_its_address(listen: Listen) -> None:
    address = f"http://127.0.0.1:{free_port()}"
    response = await listen(forward=urlsplit(address)).send()
    assert isinstance(response, Response)
    assert (response.status, response.body.decode()) == (502, f"no response from {address}: Connection refused")


async def test_fail_option_returns_500_with_an_explanation(listen: Listen) -> None:
    response = await listen(fail=1.0).send()
    assert isinstance(response, Response)
    assert (response.status, response.body) == (500, b"injected by --fail")


async def test_client_disconnect_before_the_response_is_reported(listen: Listen, receiver: Receiver) -> None:
    async def late(_: Arrival) -> web.Response:
        await gone.wait()
        return web.Response()

    gone = asyncio.Event()
    receiver.responder = late
    listening = listen(forward=urlsplit(receiver.url()))
    sending = asyncio.create_task(listening.send())
    await receiver.wait_arrived(1)
    sending.cancel()
    await asyncio.wait([sending])
    gone.set()
    assert await asyncio.to_thread(listening.printed.wait, 20)
    assert listening.requests[0].status is None
    assert "no response sent: the client closed the connection" in listening.requests[0].as_text()


async def test_request_that_times_out_while_output_is_blocked_is_recorded_without_a_status(listen: Listen) -> None:
    listening = listen()
    with listening.output:
        first = asyncio.create_task(listening.send())
        await asyncio.to_thread(listening.printed.wait)
        listening.printed.clear()
        assert isinstance(await listening.send(deadline_s=1), RequestError)
        await asyncio.sleep(0)  # The event loop closes an aborted socket in its next iteration.
    await first
    await asyncio.to_thread(listening.printed.wait)
    assert [each.status for each in listening.requests] == [204, None]


async def test_delay_option_delays_the_response(listen: Listen) -> None:
    listening = listen(delay_s=0.05)
    await listening.send()
    assert listening.requests[0].duration_s >= 0.05


async def test_binary_payload_is_printed_in_base64(listen: Listen) -> None:
    listening = listen()
    await listening.send(replace(JOB, body=b"\xff\x1b"))
    assert (listening.requests[0].body, listening.requests[0].body_base64) == (None, "/xs=")
    assert json.loads(listening.requests[0].as_json())["body_base64"] == "/xs="


def test_port_in_use_error_suggests_another_port() -> None:
    with Listener(0, Behavior()) as first, pytest.raises(ConfigError) as error:
        Listener(first.server_address[1], Behavior())
    port = first.server_address[1]
    assert str(error.value) == f"cannot listen on 127.0.0.1:{port}: Address already in use; choose another --port"


async def test_json_output_escapes_control_characters_in_the_payload(listen: Listen) -> None:
    listening = listen()
    await listening.send(replace(JOB, body='"\x9b\u202e"'.encode()))
    await asyncio.to_thread(listening.printed.wait)
    line = listening.requests[0].as_json()
    assert line.isprintable()
    assert json.loads(line)["body"] == '"\x9b\u202e"'


@pytest.mark.parametrize("method", ["PUT", "PATCH", "DELETE", "OPTIONS"])
async def test_methods_other_than_post_are_printed_and_forwarded(
    listen: Listen, receiver: Receiver, method: str
) -> None:
    listening = listen(forward=urlsplit(receiver.url("")))
    destination = Destination("search", f"{listening.listener.url}/docs")
    async with Sender() as sender:
        await sender.send(destination, [], b"", template=RequestTemplate("*", method, "/a%2Fb"))
    [received], [arrival] = listening.requests, receiver.arrivals
    assert f" {method} /docs/a%2Fb\n" in received.as_text()
    assert (arrival.method, arrival.target, received.status) == (method, "/docs/a%2Fb", 204)


def test_deeply_nested_payload_is_printed_without_indentation() -> None:
    body = "[" * 400 + ",".join("0" * 20_000) + "]" * 400
    empty: dict[str, Any] = dict.fromkeys(each.name for each in fields(Received))
    known = {"received_at": datetime.now(UTC), "duration_s": 0.0, "response": "", "headers": {}, "body": body}
    assert len(Received(**empty | known).as_text()) < 2 * len(body)
