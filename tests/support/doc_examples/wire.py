"""Captures the raw bytes of one delivery as they arrive at the receiver's socket."""

from dataclasses import dataclass, replace
from urllib.parse import urlsplit

from relay.http.sender import Sender
from relay.model.delivery import Job
from relay.model.destination import Destination
from tests.support.engine.standalone import new_deliverer
from tests.support.sink import CLOSING_RESPONSE, Sink, listening, split_request

JOB = Job(
    id=7,
    destination="billing",
    topic="order.paid",
    entity_key="order-42",
    idempotency_key="37adcfc1-6cc4-474f-951e-b41cddb95c2d",
    content_type="application/json",
    body='{"total":  19.990, "name": "Müller", "a": 1, "a": 2}'.encode(),
    headers={},
    attempts=1,
    claims=1,
)


@dataclass(frozen=True)
class RawRequest:
    """An HTTP request: the request line, the headers in their original order, and the body."""

    line: str
    headers: list[tuple[str, str]]
    body: bytes

    @property
    def lower(self) -> dict[str, str]:
        """The headers by lower-case name."""
        return {name.lower(): value for name, value in self.headers}


async def deliver(job: Job, destination: Destination) -> RawRequest:
    """Delivers `job` to a local socket instead of the destination's host, and returns the received request."""
    requests: list[bytes] = []

    def take(sink: Sink, _head: bytes, request: bytes) -> None:
        requests.append(request)
        sink.transport.write(CLOSING_RESPONSE)
        sink.transport.close()

    async with listening(take) as port, Sender() as sender:
        url = f"http://127.0.0.1:{port}{urlsplit(destination.url).path}"
        ended = await new_deliverer(sender.send).deliver(job, replace(destination, url=url))
        assert ended.settlement.status == "done", ended
    [(line, headers, body)] = map(split_request, requests)
    assert all((name + value).isascii() for name, value in headers)
    assert dict(headers)["Content-Length"] == str(len(body))
    return RawRequest(line.decode("ascii"), headers, body)
