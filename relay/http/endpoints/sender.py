"""Sends to endpoints, of which there are too many to keep anything for each."""

import httpx

from relay.http.sender import PreparedDestination, Sender, route_key
from relay.model.destination import Destination
from relay.model.endpoints import ProxyFailure, url_origin

# How many more transports are kept than there can be connections. If a host's transport was dropped, its URL must be
# parsed again at the next use.
_EXTRA_TRANSPORTS = 1_024


class EndpointSender(Sender):
    """Keeps the transports of the hosts that were used last. It has connections and name look-ups of its own.

    An endpoint's URL is stored as it is sent, and has no proxy of its own and no access token. So it need not be
    parsed.
    """

    @property
    def proxy_error(self) -> ProxyFailure | None:
        """Why the proxy of the endpoints does not work; this sender has none."""
        return None

    def _prepared_for(self, destination: Destination) -> PreparedDestination:
        origin = url_origin(destination.url)
        route = route_key(destination, origin)
        if transport := self._transports.pop(route, None):
            self._transports[route] = transport
        else:
            transport = self._transport(destination, httpx.URL(origin), None)
            if len(self._transports) > self.pool.size + _EXTRA_TRANSPORTS:
                self._transports.pop(next(iter(self._transports))).close()
        target, host = destination.url[len(origin) :], origin.partition("://")[2]
        return PreparedDestination(destination, transport, f"POST {target} HTTP/1.1\r\nHost: {host}\r\n")
