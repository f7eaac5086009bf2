"""The process's connections to receivers, and the credentials for them."""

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
    """The sender for the configured destinations, and with the section `endpoints` a second one for these."""

    def __init__(self, configured: Sender, endpoints: EndpointSender | None = None) -> None:
        self.configured = configured
        self.endpoints = endpoints

    @classmethod
    def from_budget(cls, budget: ConnectionBudget, policy: EndpointPolicy | None) -> Self:
        """Returns senders that each have their part of the budget."""
        return cls(
            Sender(budget.group_size), create_endpoint_sender(policy, budget.group_size, _log_proxy) if policy else None
        )

    def __iter__(self) -> Iterator[Sender]:
        return (each for each in (self.configured, self.endpoints) if each is not None)

    @contextlib.asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """A context that opens the senders, and closes their connections at its end."""
        async with self.configured, self.endpoints or contextlib.nullcontext():
            yield

    def proxy_error(self) -> ProxyFailure | None:
        """Why the proxy of the endpoints has failed its last test, if it has."""
        return self.endpoints.proxy_error if self.endpoints else None

    def stop_waiting(self) -> None:
        """Lets no more requests wait for a new TLS connection, or for credentials."""
        for each in self:
            each.handshakes.stop()
            each.authenticators.stop()

    def connections(self, *, waiting: int) -> ConnectionStats:
        """Returns the connection counts summed over all senders. `waiting` destinations lack a slot."""
        return ConnectionStats(
            budget=sum(each.pool.size for each in self),
            busy=sum(each.pool.busy for each in self),
            idle=sum(len(each.pool.idle) for each in self),
            waiting=waiting,
            waiting_handshakes=sum(each.handshakes.waiting for each in self),
            full_handshakes=sum(each.handshakes.full for each in self),
            resumed_handshakes=sum(each.handshakes.resumed for each in self),
        )


def _log_proxy(fault: ProxyFailure | None) -> None:
    """Logs that the proxy is down or back. The event names no database, because all of them share the proxy."""
    if fault is None:
        event(logging.INFO, "proxy_back", database=None)
    else:
        event(logging.ERROR, "proxy_down", database=None, why=fault.why, advice=fault.remedy)
