"""The HTTP client for wake requests, which make a replica check a sleeping database for work."""

import asyncio
from dataclasses import dataclass
from http import HTTPStatus

from relay import __version__
from relay.errors import ConfigError, ShortageError
from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError, Response
from relay.model.destination import Destination
from relay.model.multidb import UNKNOWN_DATABASE, WAKE_HEADER, WakeAddress
from relay.rules.outcomes.firewalls import detect_firewall
from relay.rules.requests.headers import ACCEPT

#: The maximum number of concurrent requests per client.
MAX_CONCURRENT_WAKES = 16
# The total time limit for a wake request, including retries.
_DEADLINE_S = 2.0
# Retry many times, because a load balancer may keep choosing a stopping replica until it detects the shutdown.
_TRIES, _PAUSE_S = 10, 0.05
_RETRYABLE_STATUSES = {HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE}
_STATUS_HINTS: dict[int, str] = {
    HTTPStatus.UNAUTHORIZED: "the replica uses a different web.wake_token",
    HTTPStatus.NOT_FOUND: "the URL does not point to a replica's web.port, or that replica has no web.wake_token",
    HTTPStatus.SERVICE_UNAVAILABLE: "no replica is running, or all are stopping",
}


@dataclass(frozen=True, slots=True)
class WakeFailure:
    """Why a wake request failed. `is_unknown_database` is true if a replica responded but has no such database."""

    reason: str
    is_unknown_database: bool = False


class WakeClient:
    """Sends wake requests. Must be closed in the event loop that used it.

    Redirects and proxies are not used, because either would expose the token.
    """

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
        """Asks a replica to check a database for work. Takes at most 2 s, and returns failures instead of raising.

        In single-database mode, `name` is "".
        """
        try:
            async with asyncio.timeout(_DEADLINE_S):
                result = await self._send(Destination("wake", f"{self._url}/wake/{name}".removesuffix("/")))
        except TimeoutError:
            return WakeFailure(f"{self._url} did not accept the request within {_DEADLINE_S:g} s")
        except (ConfigError, ShortageError) as error:
            return WakeFailure(str(error))
        if isinstance(result, RequestError):
            return WakeFailure(f"{self._url}: {result.detail}")
        if firewall := detect_firewall(result.headers):
            return WakeFailure(
                f"{self._url} returned a challenge from {firewall}: exempt /wake from firewall challenges"
            )
        return None if result.status == HTTPStatus.ACCEPTED else self._describe_rejection(result)

    def close(self) -> None:
        self._sender.configure([])

    async def _send(self, destination: Destination) -> Response | RequestError:
        for tries in range(_TRIES - 1):
            result = await self._sender.send(destination, self._headers, b"")
            if isinstance(result, Response) and result.status not in _RETRYABLE_STATUSES:
                return result
            await asyncio.sleep(_PAUSE_S)
            # Reconnect, so that the load balancer can choose another replica.
            self._sender.pool.close_idle()
            if tries == 0 and isinstance(result, RequestError) and result.error_class is ErrorClass.TLS:
                # The CA may have been rotated, and `relay portal` has no configuration reload that would notice.
                await self._sender.reload_ca_certificates(None)
        return await self._sender.send(destination, self._headers, b"")

    def _describe_rejection(self, response: Response) -> WakeFailure:
        """Describes a rejected request. Never quotes the response, which could echo the token."""
        is_unknown = response.status == HTTPStatus.NOT_FOUND and response.body.startswith(UNKNOWN_DATABASE.encode())
        hint = "the replica has no such database" if is_unknown else _STATUS_HINTS.get(response.status, "expected 202")
        return WakeFailure(f"{self._url} returned {response.status}: {hint}", is_unknown)
