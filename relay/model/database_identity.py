"""Values for logging in to a database with a cloud identity (IAM authentication) instead of a password."""

from dataclasses import dataclass
from typing import Literal, Self

Provider = Literal["aws", "google", "azure"]

PROVIDER_NAMES: dict[Provider, str] = {"aws": "AWS", "google": "Google Cloud", "azure": "Microsoft Entra"}


@dataclass(frozen=True, slots=True)
class DatabaseIdentity:
    """The cloud identity whose tokens serve as passwords. A new connection waits up to `wait_s` for a token."""

    provider: Provider
    wait_s: float
    role_arn: str | None = None
    client_id: str | None = None

    @property
    def name(self) -> str:
        """The provider's display name."""
        return PROVIDER_NAMES[self.provider]


class IdentityDsn(str):
    """A connection string without a password. A token for `identity` is fetched when a connection is opened.

    The string never contains the token, so it can be used like any other connection string. A string derived from it is
    a plain `str`, and loses the identity.
    """

    __slots__ = ("identity",)

    identity: DatabaseIdentity

    def __new__(cls, text: str, identity: DatabaseIdentity) -> Self:
        dsn = super().__new__(cls, text)
        dsn.identity = identity
        return dsn
