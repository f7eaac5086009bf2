"""Makes the portal's tokens, and hides job ids in its URLs, with keys that are derived from `endpoints.keys`."""

import base64
import hmac
import secrets
from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from nacl.secret import Aead

_RANDOM_BYTES = 24
_TAG_BYTES = 12
_NONCE_BYTES = 24
# Every name is filled up to the longest, so that a token does not reveal its length.
_NAME_BYTES = 63


class PortalKeys:
    """The first of `keys` writes, and all read. A `Keyring` has checked that the library is installed."""

    def __init__(self, keys: Sequence[bytes]) -> None:
        from nacl.exceptions import CryptoError  # noqa: PLC0415 - an extra
        from nacl.secret import Aead  # noqa: PLC0415 - an extra

        self._forged = CryptoError
        self._signers = [_mac(key, b"outbox-relay portal token") for key in keys]
        self._ciphers = [Aead(_mac(key, b"outbox-relay portal reference")) for key in keys]
        self._seals = [Aead(_mac(key, b"outbox-relay portal database")) for key in keys]
        self._nonces = _mac(keys[0], b"outbox-relay portal nonce")

    def token(self, database: str = "") -> str:
        """Return a random token with a tag, by which an invented one is refused without asking the database.

        The token of one of several databases is that database's name, encrypted with a random nonce.
        """
        if database:
            return _text(bytes(self._seals[0].encrypt(database.encode().ljust(_NAME_BYTES))))
        random = secrets.token_bytes(_RANDOM_BYTES)
        return _text(random + _mac(self._signers[0], random)[:_TAG_BYTES])

    def token_database(self, token: str) -> str | None:
        """Return the name that `token` was given; None for any other text. That database knows whether it is valid."""
        data = _bytes(token)
        random, tag = data[:_RANDOM_BYTES], data[_RANDOM_BYTES:]
        if any(hmac.compare_digest(_mac(key, random)[:_TAG_BYTES], tag) for key in self._signers):
            return ""
        name = self._opened(self._seals, data, b"")
        return None if name is None else name.decode().rstrip()

    def encrypt_text(self, owner: str, text: str) -> str:
        """Return `text` encrypted for a URL of one tenant. A job's id would reveal the volume of all tenants."""
        return self.encrypt(owner, text.encode())

    def decrypt_text(self, owner: str, hidden: str) -> str | None:
        """Return the text that `hide` was given for this owner; None for anything else."""
        data = self.decrypt(owner, hidden)
        return None if data is None else data.decode()

    def encrypt(self, context: str, data: bytes) -> str:
        """Return `data` encrypted for a URL. The nonce is derived from the content, so an event keeps its URL."""
        nonce = _mac(self._nonces, f"{context}\0".encode() + data)[:_NONCE_BYTES]
        return _text(bytes(self._ciphers[0].encrypt(data, context.encode(), nonce)))

    def decrypt(self, context: str, text: str) -> bytes | None:
        """Return the data that `encrypt` was given with this context; None for anything else."""
        return self._opened(self._ciphers, _bytes(text), context.encode())

    def _opened(self, ciphers: Sequence["Aead"], data: bytes, context: bytes) -> bytes | None:
        for cipher in ciphers:
            try:
                return cipher.decrypt(data, context)
            except (self._forged, ValueError):  # the latter for a text that is shorter than a tag
                continue
        return None


def _mac(key: bytes, content: bytes) -> bytes:
    return hmac.digest(key, content, "sha256")


def _text(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _bytes(text: str) -> bytes:
    """Return what `_text` was given. The decoder alone would accept many spellings of one token."""
    try:
        data = base64.urlsafe_b64decode(text + "==")
    except ValueError:
        return b""
    return data if _text(data) == text else b""
