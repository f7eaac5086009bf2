"""A token that a cloud has issued."""

import re
from dataclasses import dataclass, field

from relay.identity.errors import IdentityError

_PRINTABLE = re.compile(r"[!-~]+")


@dataclass(frozen=True, slots=True)
class Token:
    """`value` is valid for `lifetime_s` seconds from the moment at which it was returned."""

    value: str = field(repr=False)
    lifetime_s: float


def validate_token(issuer: str, value: object, lifetime_s: float) -> Token:
    """Returns the token. Raises IdentityError if it has expired, or if it would not fit into a header."""
    if not isinstance(value, str) or not _PRINTABLE.fullmatch(value):
        raise IdentityError(f"the token from {issuer} is not printable ASCII: check which server this process asks")
    if lifetime_s <= 0:
        raise IdentityError(f"the token from {issuer} has already expired: check this machine's clock")
    return Token(value, lifetime_s)
