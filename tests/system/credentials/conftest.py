"""A sender, an identity provider and a receiver that accepts only its tokens."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import pytest

from relay.http.sender import Sender
from relay.model.delivery import Result
from relay.model.destination import Destination, OAuth2
from tests.support.loading import loaded, refused
from tests.support.receiver import Receiver
from tests.system.credentials.provider import ID, SECRET, Provider

__all__ = ["loaded", "refused"]  # fixtures

HEADERS = [("Relay-Attempt", "1"), ("Authorization", "")]


@dataclass
class Setting:
    """`send` delivers once to the receiver, with the settings of the destination that the test gives."""

    sender: Sender
    identity: Receiver
    receiver: Receiver
    provider: Provider
    oauth2: dict[str, str] = field(default_factory=dict)

    def destination(self, **settings: object) -> Destination:
        """Return a destination whose tokens come from the provider."""
        keys = {"token_url": self.identity.url("/token"), "client_id": ID, "client_secret": SECRET, **self.oauth2}
        client = OAuth2(**keys)  # type: ignore[arg-type]
        url, headers = self.receiver.url(), (("Authorization", ""),)
        settings = {"deadline_s": 60, "connect_timeout_s": 60, **settings}
        return Destination("shop", url, headers=headers, auth=client, **settings)  # type: ignore[arg-type]

    async def send(self, **settings: object) -> Result:
        """Deliver once."""
        return await self.sender.send(self.destination(**settings), HEADERS, b"{}")


@pytest.fixture
async def sender() -> AsyncIterator[Sender]:
    """A sender with connections of its own."""
    async with Sender() as sender:
        yield sender


@pytest.fixture
async def oauth(sender: Sender) -> AsyncIterator[Setting]:
    """A receiver that accepts only the provider's tokens."""
    provider = Provider()
    async with Receiver(provider.answer) as identity, Receiver(provider.protect) as receiver:
        yield Setting(sender, identity, receiver, provider)
