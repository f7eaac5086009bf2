"""Request signing: Standard Webhooks (standardwebhooks.com), and custom HMAC headers for other receivers."""

import binascii
import functools
import hashlib
import hmac
import re
from collections.abc import Iterator, Sequence

from relay.model.destination import PrivateKey, Signature

_HMAC_PREFIX = "whsec_"
_ED25519_PREFIX = "whsk_"
_FIELD = re.compile(r"\{(\w*)\}")
_ENDPOINT_SECRET = re.compile(r"(?:whsec_|(?!whsec_))[!-~]{8,256}")
_FIELDS = ("body", "timestamp", "id")


def signing_key(text: str, endpoint_id: str) -> bytes | PrivateKey:
    """Parses a signing key: `whsec_…` for HMAC, or `whsk_…` for ed25519.

    With ed25519, `endpoint_id` is included in the signed content. Raises ValueError if the key is invalid. The message
    never includes the key.
    """
    return (
        _parse_private_key(text.removeprefix(_ED25519_PREFIX), endpoint_id)
        if text.startswith(_ED25519_PREFIX)
        else secret_bytes(text)
    )


def secret_bytes(text: str) -> bytes:
    """Decodes `whsec_<base64 of 24 to 64 bytes>`. Base64 padding is optional, as it is in receiver libraries.

    Raises ValueError if the secret is invalid. The message never includes the secret.
    """
    if text.startswith("whpk_"):
        raise ValueError("this is a public key, for receivers; the relay signs with the private one, whsk_…")
    if not text.startswith(_HMAC_PREFIX):
        raise ValueError(
            f"a signing secret starts with {_HMAC_PREFIX}, followed by 24 to 64 bytes in base64, or with "
            f"{_ED25519_PREFIX}"
        )
    secret = _decode_base64(text.removeprefix(_HMAC_PREFIX), _HMAC_PREFIX)
    if not 24 <= len(secret) <= 64:
        raise ValueError(f"the signing secret has {len(secret)} bytes; it must have 24 to 64")
    return secret


def endpoint_key(text: str) -> bytes:
    """Returns the HMAC key for a customer endpoint's secret.

    A secret that was imported from another webhook service may lack the `whsec_` prefix, and is then used verbatim.
    Raises ValueError if the secret is invalid. The message never includes the secret.
    """
    if not _ENDPOINT_SECRET.fullmatch(text):
        raise ValueError("expected 8 to 256 visible ASCII characters")
    if text.startswith((_ED25519_PREFIX, "whpk_")):
        raise ValueError("this is a key for ed25519; endpoints are signed with an HMAC")
    return (
        _decode_base64(text.removeprefix(_HMAC_PREFIX), _HMAC_PREFIX)
        if text.startswith(_HMAC_PREFIX)
        else text.encode()
    )


def public_key(key: PrivateKey) -> str:
    """Returns the public key that receivers verify with, as `whpk_…`."""
    return "whpk_" + _encode_base64(key.secret[32:])


def signature(keys: Sequence[bytes | PrivateKey], id_: str, timestamp_s: int, body: bytes) -> str:
    """Returns the value of `webhook-signature`: the signatures of all keys, separated by spaces.

    `id_` is the webhook-id as sent, `timestamp_s` the time of the attempt in whole seconds since 1970, and `body` the
    exact bytes that are sent.
    """
    signed = f"{id_}.{timestamp_s}.".encode() + body
    return " ".join([_sign_hmac(k, signed) if isinstance(k, bytes) else _sign_ed25519(k, signed) for k in keys])


def hmac_headers(scheme: Signature, id_: str, timestamp_s: int, body: bytes) -> Iterator[tuple[str, str]]:
    """Yields the timestamp header and the signature header of a custom HMAC scheme, if the scheme defines them."""
    if scheme.header is None:
        return
    if scheme.timestamp_header is not None:
        yield scheme.timestamp_header, str(timestamp_s)
    # Substitute fields before inserting the body, so that text such as "{id}" in the body is left unchanged.
    signed = body.join(_fill_template(part, id_, timestamp_s).encode() for part in scheme.content.split("{body}"))
    digests = [hmac.digest(secret, signed, scheme.algorithm) for secret in (scheme.secret, *scheme.extra_secrets)]
    encoded = scheme.separator.join(map(bytes.hex if scheme.encoding == "hex" else _encode_base64, digests))
    yield scheme.header, _fill_template(scheme.prefix, id_, timestamp_s) + encoded


def template_error(template: str, fields: Sequence[str] = _FIELDS) -> str | None:
    """Returns an error message if `template` uses a field that is not in `fields`. The message omits the template."""
    if set(_FIELD.findall(template)) <= set(fields):
        return None
    return f"has an unknown field; the fields here are {', '.join(f'{{{field}}}' for field in fields)}"


def _fill_template(template: str, id_: str, timestamp_s: int) -> str:
    # Substitute the id last, because a producer can choose an id that contains "{timestamp}".
    return template.replace("{timestamp}", str(timestamp_s)).replace("{id}", id_)


def _parse_private_key(encoded: str, endpoint_id: str) -> PrivateKey:
    seed = _decode_base64(encoded, _ED25519_PREFIX)
    if len(seed) == 64:  # libsodium's form: the seed, then the public key
        seed = seed[:32]
    if len(seed) != 32:
        raise ValueError(f"the signing key has {len(seed)} bytes; an ed25519 key has 32")
    try:
        from nacl.bindings import crypto_sign_seed_keypair  # noqa: PLC0415 - optional dependency
    except ImportError:
        raise ValueError(
            f"keys that start with {_ED25519_PREFIX} require a package extra: run pip install '.[ed25519]' in a clone "
            "of the relay"
        ) from None
    return PrivateKey(crypto_sign_seed_keypair(seed)[1], endpoint_id)


def _sign_hmac(key: bytes, signed: bytes) -> str:
    mac = _hmac_prototype(key).copy()
    mac.update(signed)
    return "v1," + _encode_base64(mac.digest())


@functools.lru_cache(maxsize=1024)
def _hmac_prototype(key: bytes) -> hmac.HMAC:
    """Returns a cached HMAC object for callers to copy. Copying skips OpenSSL's algorithm lookup and key hashing."""
    return hmac.new(key, digestmod="sha256")


def _sign_ed25519(key: PrivateKey, signed: bytes) -> str:
    """Returns ed25519 signatures in the `v2a` and older `v1a` formats, because many receivers support only `v1a`."""
    from nacl.bindings import crypto_sign  # noqa: PLC0415 - optional dependency

    digest = hashlib.sha256(f"{key.endpoint_id}.".encode() + signed).digest()
    return " ".join(
        f"{version}," + _encode_base64(crypto_sign(content, key.secret)[:64])
        for version, content in (("v2a", digest), ("v1a", signed))
    )


def _decode_base64(encoded: str, prefix: str) -> bytes:
    try:
        return binascii.a2b_base64(encoded + "=" * (-len(encoded) % 4), strict_mode=True)
    except ValueError:
        raise ValueError(f"the signing secret is not base64 after {prefix}") from None


def _encode_base64(data: bytes) -> str:
    return binascii.b2a_base64(data, newline=False).decode("ascii")
