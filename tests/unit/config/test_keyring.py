"""Encryption of endpoint credentials."""

import base64

import pytest

from relay.config.endpoints.keyring import Keyring, decode_key
from relay.errors import UnreadableCredentialsError
from relay.model.endpoints import Credentials, SigningSecret

OLD, NEW = b"\xfb" * 32, b"\xfe" * 32
SECRETS = (SigningSecret("new-token"), SigningSecret("old-token", 1.5))
CREDENTIALS = Credentials("https://acme.example/url-token", (("B", "header-token"), ("A", "")), SECRETS)


@pytest.mark.parametrize(
    "text", [OLD.hex(), base64.b64encode(OLD).decode(), base64.urlsafe_b64encode(OLD).decode().rstrip("=")]
)
def test_key_is_decoded_from_hex_base64_and_urlsafe_base64(text: str) -> None:
    assert decode_key(text) == OLD


@pytest.mark.parametrize("text", ["", "a password", "é" * 44, OLD[:16].hex(), base64.b64encode(OLD + b"x").decode()])
def test_malformed_or_wrong_length_key_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"^expected 32 bytes in base64 or hexadecimal"):
        decode_key(text)


def test_the_first_key_encrypts_and_every_key_decrypts() -> None:
    both = Keyring([NEW, OLD])
    assert both.open("ep.1", "acme", *Keyring([OLD]).seal("ep.1", "acme", CREDENTIALS)) == CREDENTIALS
    assert Keyring([NEW]).open("ep.1", "acme", *both.seal("ep.1", "acme", CREDENTIALS)) == CREDENTIALS


def test_encryption_is_randomized_and_does_not_expose_the_plaintext() -> None:
    one, other = (Keyring([NEW]).seal("ep.1", "acme", CREDENTIALS).sealed for _ in range(2))
    assert one != other
    assert b"-token" not in one
    assert "token" not in repr(CREDENTIALS)


def test_error_for_a_missing_key_includes_the_key_id() -> None:
    sealed = Keyring([OLD]).seal("ep.1", "acme", CREDENTIALS)
    with pytest.raises(UnreadableCredentialsError, match=f"the key {sealed.key_id}, which is not in endpoints.keys"):
        Keyring([NEW]).open("ep.1", "acme", *sealed)


@pytest.mark.parametrize(("name", "tenant"), [("ep.2", "acme"), ("ep.1", "globex"), ("ep.1a", "cme")])
def test_credentials_that_were_copied_to_another_row_are_unreadable(name: str, tenant: str) -> None:
    keyring = Keyring([NEW])
    with pytest.raises(UnreadableCredentialsError, match="were changed outside of the relay"):
        keyring.open(name, tenant, *keyring.seal("ep.1", "acme", CREDENTIALS))


def test_tampered_or_truncated_credentials_are_unreadable() -> None:
    keyring = Keyring([NEW])
    key_id, sealed = keyring.seal("ep.1", "acme", CREDENTIALS)
    for place in range(len(sealed)):
        for damaged in (sealed[:place], sealed[:place] + bytes([sealed[place] ^ 1]) + sealed[place + 1 :]):
            with pytest.raises(UnreadableCredentialsError):
                keyring.open("ep.1", "acme", key_id, damaged)
