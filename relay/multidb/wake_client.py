"""Sends the wake request to a replica."""

import asyncio
from dataclasses import dataclass
from http import HTTPStatus

from relay import __version__
from relay.errors import ShortageError
from relay.http.sender import Sender
from relay.model.delivery import RequestError, Response
from relay.model.destination import Destination
from relay.model.multidb import UNKNOWN_DATABASE, WAKE_HEADER, WakeAddress
from relay.rules.outcomes.firewalls import detect_firewall
from relay.rules.requests.headers import ACCEPT

#: How many requests a client may have open.
MAX_CONCURRENT_WAKES = 16
# For all tries of a request together.
_DEADLINE_S = 2.0
# A load balancer that has not yet learnt of a stop may choose the stopping replica several times in a row.
_TRIES, _PAUSE_S = 10, 0.05
_WORTH_A_RETRY = {HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE}
_MEANINGS: dict[int, str] = {
    HTTPStatus.UNAUTHORIZED: "the replica uses a different web.wake_token",
    HTTPStatus.NOT_FOUND: "the URL does not point to a replica's web.port, or that replica has no web.wake_token",
    HTTPStatus.SERVICE_UNAVAILABLE: "no replica is running, or all are stopping",
}


@dataclass(frozen=True, slots=True)
class WakeFailure:
    """Why no replica has accepted a request. With `is_unknown_database`, only the name of the database was wrong."""

    reason: str
    is_unknown_database: bool = False


class WakeClient:
    """Follows no redirect and uses no proxy, since either would get the token. Close it in its event loop."""

    def __init__(self, address: WakeAddress) -> None:
        self._url = address.url
        self._headers = [
            ("Authorization", f"Bearer {address.token}"),
            ("User-Agent", f"outbox-relay/{__version__}"),
            ACCEPT,
            (WAKE_HEADER, "1"),
        ]
        self._sender = Sender(MAX_CONCURRENT_WAKES)

    async def wake(self, name: str) -> WakeFailure | None:
        """Asks a replica to check a database for work. Takes at most 2 s, and raises nothing.

        A single database has the name "".
        """
        try:
            async with asyncio.timeout(_DEADLINE_S):
                result = await self._send(Destination("wake", f"{self._url}/wake/{name}".removesuffix("/")))
        except TimeoutError:
            return WakeFailure(f"{self._url} did not accept the request within {_DEADLINE_S:g} s")
        except ShortageError as lack:
            return WakeFailure(str(lack))
        if isinstance(result, RequestError):
            return WakeFailure(f"{self._url}: {result.detail}")
        if firewall := detect_firewall(result.headers):
            return WakeFailure(
                f"{self._url} returned a challenge from {firewall}: exempt /wake from firewall challenges"
            )
        return None if result.status == HTTPStatus.ACCEPTED else self._refused(result)

    def close(self) -> None:
        self._sender.configure([])

    async def _send(self, destination: Destination) -> Response | RequestError:
        for _ in range(_TRIES - 1):
            result = await self._sender.send(destination, self._headers, b"")
            if isinstance(result, Response) and result.status not in _WORTH_A_RETRY:
                return result
            await asyncio.sleep(_PAUSE_S)
            # Only a new connection can lead to another replica.
            self._sender.pool.close_idle()
        return await self._sender.send(destination, self._headers, b"")

    def _refused(self, answer: Response) -> WakeFailure:
        """Returns why the replica refused the request. It quotes nothing of the answer, which may repeat the token."""
        is_unknown = answer.status == HTTPStatus.NOT_FOUND and answer.body.startswith(UNKNOWN_DATABASE.encode())
        meaning = "the replica has no such database" if is_unknown else _MEANINGS.get(answer.status, "expected 202")
        return WakeFailure(f"{self._url} returned {answer.status}: {meaning}", is_unknown)
