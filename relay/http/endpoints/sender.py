"""Sends to endpoints, of which there are too many to keep anything for each."""

import httpx

from relay.http.sender import Prepared, Sender, route_of
from relay.model.destination import Destination
from relay.model.endpoints import ProxyFault, origin_of

# How many more transports are kept than there can be connections. If a host's transport was dropped, its URL must be
# parsed again at the next use.
_MORE_HOSTS = 1_024


class EndpointSender(Sender):
    """Keeps the transports of the hosts that were used last. It has connections and name look-ups of its own.

    An endpoint's URL is stored as it is sent, and has no proxy of its own and no access token. So it need not be
    parsed.
    """

    @property
    def proxy_fault(self) -> ProxyFault | None:
        """Why the proxy of the endpoints does not work; this sender has none."""
        return None

    def _prepared_for(self, destination: Destination) -> Prepared:
        origin = origin_of(destination.url)
        route = route_of(destination, origin)
        if transport := self._transports.pop(route, None):
            self._transports[route] = transport
        else:
            transport = self._transport(destination, httpx.URL(origin), None)
            if len(self._transports) > self.pool.size + _MORE_HOSTS:
                self._transports.pop(next(iter(self._transports))).close()
        target, host = destination.url[len(origin) :], origin.partition("://")[2]
        return Prepared(destination, transport, f"POST {target} HTTP/1.1\r\nHost: {host}\r\n")
