"""Builds endpoints in their stored form, with encrypted credentials."""

from relay.config.endpoints.keyring import Keyring
from relay.model.endpoints import Credentials, SigningSecret, StoredEndpoint
from tests.support.installation import SECRET

KEYRING = Keyring([bytes(32)])


def stored_endpoint(name: str = "ep.1", url: str = "https://acme.invalid/") -> StoredEndpoint:
    sealed = KEYRING.seal(name, "acme", Credentials(url, (), (SigningSecret(SECRET),)))
    return StoredEndpoint(name, "acme", 1, "skip", None, *sealed)
