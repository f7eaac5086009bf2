"""A sender whose destination gets its tokens from an identity provider."""

from dataclasses import dataclass, field

from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestResult, Response
from relay.model.destination import Destination, OAuth2
from tests.support.oauth_provider import ID, SECRET, OAuthProvider
from tests.support.receiver import Receiver

HEADERS = [("Relay-Attempt", "1"), ("Authorization", "")]


@dataclass
class OAuthSetup:
    """An OAuth 2.0 provider, a receiver that requires the provider's tokens, and a sender to deliver with."""

    sender: Sender
    identity: Receiver
    receiver: Receiver
    provider: OAuthProvider
    oauth2: dict[str, str] = field(default_factory=dict)

    def destination(self, **settings: object) -> Destination:
        """Returns a destination whose tokens come from the provider."""
        keys = {"token_url": self.identity.url("/token"), "client_id": ID, "client_secret": SECRET, **self.oauth2}
        client = OAuth2(**keys)  # type: ignore[arg-type]
        url, headers = self.receiver.url(), (("Authorization", ""),)
        settings = {"deadline_s": 60, "connect_timeout_s": 60, **settings}
        return Destination("shop", url, headers=headers, auth=client, **settings)  # type: ignore[arg-type]

    async def send(self, **settings: object) -> RequestResult:
        """Sends one delivery with these destination settings."""
        return await self.sender.send(self.destination(**settings), HEADERS, b"{}")


DELIVERED = 204


def outcome(result: RequestResult) -> int | str:
    """Returns the HTTP status, or the token error's message without the provider's address."""
    if isinstance(result, Response):
        return result.status
    assert result.error_class is ErrorClass.TOKEN
    assert result.detail.startswith("no access token from 127.0.0.1:")
    return result.detail.partition(": ")[2]
