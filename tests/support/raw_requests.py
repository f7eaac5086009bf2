"""Records raw HTTP requests, which `Receiver` would normalize, and compares them with the inserted jobs."""

from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote

from relay import __version__
from relay.rules.requests.headers import valid_traceparent, valid_tracestate
from tests.support.sink import RESPONSE, Sink, split_request
from tests.support.waiting import eventually

#: The request line, the headers in their original order, and the body.
Request = tuple[bytes, list[tuple[str, str]], bytes]


@dataclass
class RawRecorder:
    """Records the requests to a sink. Pass `take` as the sink's handler, and set `url` to the sink's URL."""

    url: str = ""
    requests: list[Request] = field(default_factory=list)

    def take(self, sink: Sink, _head: bytes, request: bytes) -> None:
        """Records the request, and responds with 204."""
        self.requests.append(split_request(request))
        sink.transport.write(RESPONSE)

    def has(self, *jobs: int) -> bool:
        """Whether a request has arrived for each of these job ids."""
        return {*jobs} <= {sequence(each) for each in self.requests}

    async def wait_for(self, *jobs: int) -> list[Request]:
        """Waits for a request for each of these job ids, and returns the requests in the same order."""
        await eventually(lambda: self.has(*jobs), f"the jobs {jobs}")
        return [next(each for each in self.requests if sequence(each) == job) for job in jobs]


def sequence(request: Request) -> int:
    """Returns the job id of a request."""
    return int(dict(request[1])["Relay-Sequence"])


def differences(request: Request, columns: dict[str, Any]) -> list[str]:
    """Compares a request with the inserted `columns`, and lists its missing, altered or unexpected parts."""
    first, pairs, body = request
    given = {name: value for name, value in columns.items() if value is not None}
    headers = dict(pairs)
    own = given["headers"].obj or {} if "headers" in given else {}
    wanted = {
        "Host": headers["Host"],
        "Content-Length": str(len(body)),
        "Content-Type": given.get("content_type", "application/json"),
        "User-Agent": f"outbox-relay/{__version__}",
        "Idempotency-Key": given.get("idempotency_key", headers["Idempotency-Key"]),
        "Relay-Sequence": headers["Relay-Sequence"],
        "Relay-Attempt": "1",
        "Relay-Topic": given["topic"],
        **({"Relay-Entity-Key": given["entity_key"]} if "entity_key" in given else {}),
        **_trace(given),
        **({} if "accept" in map(str.lower, own) else {"Accept": "*/*"}),
        **own,
    }
    for name in ("Relay-Topic", "Relay-Entity-Key"):
        if name in headers:
            headers[name] = unquote(headers[name], errors="strict")
    payload = given["payload"].encode() if "payload" in given else given["body"]
    found = [name for name in {*wanted, *headers} if wanted.get(name) != headers.get(name)]
    found += ["twice"] if len(pairs) != len(headers) else []
    found += ["request line"] if first != b"POST / HTTP/1.1" else []
    return [*found, *(["body"] if body != payload else [])]


def _trace(given: dict[str, Any]) -> dict[str, str]:
    if not valid_traceparent(given.get("traceparent", "")):
        return {}
    state = {"tracestate": given["tracestate"]} if valid_tracestate(given.get("tracestate", "")) else {}
    return {"traceparent": given["traceparent"], **state}
