"""The cloud identity that logs in to a database."""

from dataclasses import dataclass
from typing import Literal, Self

Provider = Literal["aws", "google", "azure"]

PROVIDER_NAMES: dict[Provider, str] = {"aws": "AWS", "google": "Google Cloud", "azure": "Microsoft Entra"}


@dataclass(frozen=True, slots=True)
class DatabaseIdentity:
    """Whose tokens are the passwords, and how long a new connection waits for one."""

    provider: Provider
    wait_s: float
    role_arn: str | None = None
    client_id: str | None = None

    @property
    def name(self) -> str:
        """The provider, for messages."""
        return PROVIDER_NAMES[self.provider]


class IdentityDsn(str):
    """A connection string without a password, for which `identity` gives a token when a connection is opened.

    The text never has the token, so it can go wherever a connection string goes. A text made from it gets no token.
    """

    __slots__ = ("identity",)

    identity: DatabaseIdentity

    def __new__(cls, text: str, identity: DatabaseIdentity) -> Self:
        dsn = super().__new__(cls, text)
        dsn.identity = identity
        return dsn
