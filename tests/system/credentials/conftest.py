"""Fixtures: a sender, an identity provider, and a receiver that accepts only that provider's tokens."""

from collections.abc import AsyncIterator

import pytest

from relay.http.sender import Sender
from tests.support.config_loading import loaded, refused
from tests.support.oauth_provider import OAuthProvider
from tests.support.receiver import Receiver
from tests.system.credentials.oauth_setup import OAuthSetup

__all__ = ["loaded", "refused"]  # fixtures


@pytest.fixture
async def sender() -> AsyncIterator[Sender]:
    """A sender with its own connection pool."""
    async with Sender() as sender:
        yield sender


@pytest.fixture
async def oauth(sender: Sender) -> AsyncIterator[OAuthSetup]:
    """A receiver that accepts only the provider's tokens."""
    provider = OAuthProvider()
    async with Receiver(provider.respond) as identity, Receiver(provider.protect) as receiver:
        yield OAuthSetup(sender, identity, receiver, provider)
