"""A token issued by a cloud identity provider."""

import re
from dataclasses import dataclass, field

from relay.identity.errors import IdentityError

_PRINTABLE = re.compile(r"[!-~]+")


@dataclass(frozen=True, slots=True)
class Token:
    """A token `value` that is valid for `lifetime_s` seconds from the time at which it was fetched."""

    value: str = field(repr=False)
    lifetime_s: float


def validate_token(issuer: str, value: object, lifetime_s: float) -> Token:
    """Returns a `Token`. Raises IdentityError if the token has expired or is not a valid HTTP header value."""
    if not isinstance(value, str) or not _PRINTABLE.fullmatch(value):
        raise IdentityError(f"the token from {issuer} is not printable ASCII: check which server this process asks")
    if lifetime_s <= 0:
        raise IdentityError(f"the token from {issuer} has already expired: check this machine's clock")
    return Token(value, lifetime_s)
