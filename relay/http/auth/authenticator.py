"""What the sender and every kind of authentication know of each other."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple, Protocol

from relay.http.resources.cpu_wait import CpuWait
from relay.model.delivery import RequestResult

Headers = list[tuple[str, str]]
#: Serialises the request with this path and query and these headers, and sends it.
Post = Callable[[str, Headers], Awaitable[RequestResult]]

#: It only keeps out a job's own Authorization, and is never sent.
AUTHORIZATION_PLACEHOLDER = ("Authorization", "")


class Request(NamedTuple):
    """A request as it is going to be sent. `origin` has the host as Host does, and `target` is the path and query."""

    method: str
    origin: str
    target: str
    headers: Headers
    body: bytes


class Authenticator(Protocol):
    """One kind of authentication."""

    def send(self, request: Request, post: Post, until_s: float, wait: CpuWait) -> Awaitable[RequestResult]:
        """Authenticate the request and `post` it. Without a credential by `until_s`, return a fault."""
