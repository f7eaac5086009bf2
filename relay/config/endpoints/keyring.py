"""Encrypts and decrypts the credentials of endpoints with the keys in `endpoints.keys`.

The cipher is libsodium's XChaCha20-Poly1305 with a random nonce. The endpoint's name and tenant are authenticated too,
so credentials that are copied to another row cannot be decrypted.
"""

import binascii
import hashlib
import json
import re
from collections.abc import Sequence
from typing import NamedTuple

from relay.errors import ConfigError, UnreadableCredentialsError
from relay.model.endpoints import Credentials, SigningSecret
from relay.text.copy_advice import with_copy_warning

_KEY_BYTES = 32


class SealedCredentials(NamedTuple):
    """Encrypted credentials, and the id of their key."""

    key_id: str
    sealed: bytes


def decode_key(text: str) -> bytes:
    """Return a key that is written in base64 or hexadecimal. Raises ValueError, which does not quote it."""
    try:
        if re.fullmatch(r"[0-9A-Fa-f]{64}", text):
            return bytes.fromhex(text)
        padded = text.replace("-", "+").replace("_", "/") + "=" * (-len(text) % 4)
        key = binascii.a2b_base64(padded, strict_mode=True)
    except ValueError:
        key = b""
    if len(key) != _KEY_BYTES:
        raise ValueError(f"expected {_KEY_BYTES} bytes in base64 or hexadecimal, from `openssl rand -base64 32`")
    return key


class Keyring:
    """The first of `keys` encrypts, and all decrypt. Raises ConfigError if the library is not installed."""

    def __init__(self, keys: Sequence[bytes]) -> None:
        try:
            from nacl.exceptions import CryptoError  # noqa: PLC0415 - an extra
            from nacl.secret import Aead  # noqa: PLC0415 - an extra
        except ImportError:
            raise ConfigError(
                "endpoints: requires a package extra: run pip install '.[endpoints]' in a clone of the relay"
            ) from None
        self._forged = CryptoError
        self._ciphers = {_key_id(key): Aead(key) for key in keys}
        #: The ids of the keys, in their order. An id reveals nothing of its key.
        self.ids = list(self._ciphers)

    def seal(self, name: str, tenant: str, credentials: Credentials) -> SealedCredentials:
        """Return the credentials of an endpoint, encrypted with the first key."""
        secrets = [(each.text, each.until_epoch_s) for each in credentials.secrets]
        text = json.dumps({"url": credentials.url, "headers": credentials.headers, "secrets": secrets})
        return SealedCredentials(
            self.ids[0], bytes(self._ciphers[self.ids[0]].encrypt(text.encode(), _owner(name, tenant)))
        )

    def open(self, name: str, tenant: str, key_id: str, sealed: bytes) -> Credentials:
        """Return the credentials of an endpoint. Raises UnreadableCredentialsError."""
        if key_id not in self._ciphers:
            raise UnreadableCredentialsError(
                f"{name} is encrypted with the key {key_id}, which is not in endpoints.keys; "
                + with_copy_warning("add that key again")
            )
        try:
            content = json.loads(self._ciphers[key_id].decrypt(sealed, _owner(name, tenant)))
        except (self._forged, ValueError):  # the second if it is too short
            raise UnreadableCredentialsError(
                f"the credentials of {name} were changed outside of the relay; restore its row, or delete the "
                "endpoint, which discards its waiting jobs"
            ) from None
        headers = tuple((header, value) for header, value in content["headers"])
        return Credentials(content["url"], headers, tuple(SigningSecret(*each) for each in content["secrets"]))


def _key_id(key: bytes) -> str:
    return hashlib.sha256(b"outbox-relay key id" + key).hexdigest()[:16]


def _owner(name: str, tenant: str) -> bytes:
    return f"{name}\0{tenant}".encode()
