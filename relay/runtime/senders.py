"""The HTTP senders, which own the process's connections to receivers and the credentials for them."""

import contextlib
import logging
from collections.abc import AsyncIterator, Iterator
from typing import Self

from relay.http.endpoints.proxied_sender import create_endpoint_sender
from relay.http.endpoints.sender import EndpointSender
from relay.http.sender import Sender
from relay.model.endpoints import EndpointPolicy, ProxyFailure
from relay.rules.connection_budget import ConnectionBudget
from relay.telemetry import event
from relay.telemetry.sources import ConnectionStats


class Senders:
    """The sender for configured destinations and, if endpoints are enabled, a second sender for customer endpoints."""

    def __init__(self, configured: Sender, endpoints: EndpointSender | None = None) -> None:
        self.configured = configured
        self.endpoints = endpoints

    @classmethod
    def from_budget(cls, budget: ConnectionBudget, policy: EndpointPolicy | None) -> Self:
        """Creates the senders, each with its share of the connection budget."""
        return cls(
            Sender(budget.group_size), create_endpoint_sender(policy, budget.group_size, _log_proxy) if policy else None
        )

    def __iter__(self) -> Iterator[Sender]:
        return (sender for sender in (self.configured, self.endpoints) if sender is not None)

    @contextlib.asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """A context that opens the senders, and closes their connections at its end."""
        async with self.configured, self.endpoints or contextlib.nullcontext():
            yield

    def proxy_error(self) -> ProxyFailure | None:
        """Returns the endpoint proxy's failure in its last health check, or None."""
        return self.endpoints.proxy_error if self.endpoints else None

    def stop_waiting(self) -> None:
        """Stops requests from waiting for a TLS handshake or for credentials. Called at shutdown."""
        for sender in self:
            sender.handshakes.stop()
            sender.authenticators.stop()

    def connections(self, *, waiting: int) -> ConnectionStats:
        """Sums the connection counts of all senders. `waiting` is the number of destinations waiting for a slot."""
        return ConnectionStats(
            budget=sum(sender.pool.size for sender in self),
            busy=sum(sender.pool.busy for sender in self),
            idle=sum(len(sender.pool.idle) for sender in self),
            waiting=waiting,
            waiting_handshakes=sum(sender.handshakes.waiting for sender in self),
            full_handshakes=sum(sender.handshakes.full for sender in self),
            resumed_handshakes=sum(sender.handshakes.resumed for sender in self),
        )


def _log_proxy(failure: ProxyFailure | None) -> None:
    """Logs that the proxy is down or has recovered. The event names no database, since all share the proxy."""
    if failure is None:
        event(logging.INFO, "proxy_back", database=None)
    else:
        event(logging.ERROR, "proxy_down", database=None, why=failure.why, advice=failure.remedy)
