"""The job's request as an `httpx.Auth` gets it, and what the flow may make of it."""

import re
from itertools import chain

import httpx

from relay.http.auth.authenticator import AUTHORIZATION_PLACEHOLDER, Headers, Request
from relay.rules.outcomes.redact import MIN_CREDENTIAL_LENGTH
from relay.rules.requests.headers import is_safe

# The sender writes these itself.
_FRAMING = frozenset({"host", "content-length", "transfer-encoding"})
_SEPARATORS = re.compile(r'[\s;,="?&]')


class FlowError(Exception):
    """Ends a flow. Unlike the text of the user's exceptions, its text has no secret."""


class JobRequest:
    """A flow may change the headers, path and query of `request`, or of a copy, but not its method, origin or body."""

    def __init__(self, job: Request, url: httpx.URL) -> None:
        self._job = job
        self._headers = [each for each in job.headers if each != AUTHORIZATION_PLACEHOLDER]
        self._url = url
        self._key = dict(self._headers).get("Idempotency-Key")
        # With a stream, httpx adds no headers, for which it would search and copy ours several times.
        complete = [("Host", url.netloc.decode("ascii")), *self._headers, ("Content-Length", str(len(job.body)))]
        self.request = httpx.Request(job.method, url, headers=complete, stream=httpx.ByteStream(job.body))
        self.request.read()

    def matches(self, request: httpx.Request, body: bytes) -> bool:
        """Whether a request of the flow delivers the job. Raises FlowError if it only has the job's headers.

        A new request counts even without these headers if it has the job's path and body, since the receiver would
        process it.
        """
        same_origin = request.url.scheme == self._url.scheme and request.url.netloc == self._url.netloc
        is_like = same_origin and request.method == self._job.method and body == self._job.body
        if request is not self.request and (self._key is None or request.headers.get("idempotency-key") != self._key):
            return is_like and request.url.path == self._url.path
        if not is_like:
            raise FlowError("httpx.auth made a request with the job's headers, but another method, origin or body")
        return True

    def target_and_headers(self, request: httpx.Request) -> tuple[str, Headers]:
        """Return the target and the headers of a request that `matches`, with the relay's headers that it lacks."""
        decoded = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in request.headers.raw]
        headers = [each for each in decoded if each[0].lower() not in _FRAMING]
        if not is_safe("".join(chain.from_iterable(headers))):
            raise FlowError("httpx.auth wrote a header with a character that cannot be sent")
        names = {name.lower() for name, _ in headers}
        lacking = [each for each in self._headers if each[0].lower() not in names]
        return request.url.raw_path.decode("ascii"), lacking + headers

    def added_secrets(self, target: str, headers: Headers) -> tuple[str, ...]:
        """Return the long words that the flow has added, such as a token, which the response may repeat."""
        own = set(self._headers)
        added = [each[1] for each in headers if each not in own]
        words = set(_SEPARATORS.split(" ".join([*added, target]))) - set(_SEPARATORS.split(self._job.target))
        return tuple(word for word in words if len(word) >= MIN_CREDENTIAL_LENGTH)
