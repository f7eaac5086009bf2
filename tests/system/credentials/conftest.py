"""A sender, an identity provider and a receiver that accepts only its tokens."""

from collections.abc import AsyncIterator

import pytest

from relay.http.sender import Sender
from tests.support.loading import loaded, refused
from tests.support.provider import Provider
from tests.support.receiver import Receiver
from tests.system.credentials.setting import Setting

__all__ = ["loaded", "refused"]  # fixtures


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
