"""The sender for customer endpoints. It caches no per-endpoint state, because there can be too many endpoints."""

import httpx

from relay.http.sender import PreparedDestination, Sender, route_key
from relay.model.destination import Destination
from relay.model.endpoints import ProxyFailure, url_origin

# The size of the cache of per-host transports is the connection limit plus this number. After a transport is evicted,
# the next request to its host has to parse the URL again.
_EXTRA_TRANSPORTS = 1_024


class EndpointSender(Sender):
    """A `Sender` for customer endpoints, with an LRU cache of transports and its own connection pool and resolver.

    The URL is not parsed for each request: an endpoint's URL is stored in the form in which it is sent, and an endpoint
    has no proxy setting or access token of its own.
    """

    @property
    def proxy_error(self) -> ProxyFailure | None:
        """The current failure of the egress proxy. Always None here, because this sender uses no proxy."""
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
