"""Signatures: Standard Webhooks (standardwebhooks.com), and HMACs in a header of their own for other receivers."""

import binascii
import functools
import hashlib
import hmac
import re
from collections.abc import Iterator, Sequence

from relay.model.destination import PrivateKey, Signature

_HMAC = "whsec_"
_ED25519 = "whsk_"
_FIELD = re.compile(r"\{(\w*)\}")
_ENDPOINT_SECRET = re.compile(r"(?:whsec_|(?!whsec_))[!-~]{8,256}")
_FIELDS = ("body", "timestamp", "id")


def signing_key(text: str, endpoint_id: str) -> bytes | PrivateKey:
    """Return the key in `whsec_…` (HMAC) or `whsk_…` (ed25519); `endpoint_id` becomes a part of what the latter signs.

    Raises ValueError with the reason, but never with the value.
    """
    return _private_key(text.removeprefix(_ED25519), endpoint_id) if text.startswith(_ED25519) else secret_bytes(text)


def secret_bytes(text: str) -> bytes:
    """Return the secret in `whsec_<base64 of 24 to 64 bytes>`. The padding may be missing, as it may for receivers.

    Raises ValueError with the reason, but never with the value.
    """
    if text.startswith("whpk_"):
        raise ValueError("this is a public key, for receivers; the relay signs with the private one, whsk_…")
    if not text.startswith(_HMAC):
        raise ValueError(
            f"a signing secret starts with {_HMAC}, followed by 24 to 64 bytes in base64, or with {_ED25519}"
        )
    secret = _decoded(text.removeprefix(_HMAC), _HMAC)
    if not 24 <= len(secret) <= 64:
        raise ValueError(f"the signing secret has {len(secret)} bytes; it must have 24 to 64")
    return secret


def endpoint_key(text: str) -> bytes:
    """Return the key in an endpoint's secret. One that was imported from another sender may be any text.

    Raises ValueError with the reason, but never with the value.
    """
    if not _ENDPOINT_SECRET.fullmatch(text):
        raise ValueError("expected 8 to 256 visible ASCII characters")
    if text.startswith((_ED25519, "whpk_")):
        raise ValueError("this is a key for ed25519; endpoints are signed with an HMAC")
    return _decoded(text.removeprefix(_HMAC), _HMAC) if text.startswith(_HMAC) else text.encode()


def public_key(key: PrivateKey) -> str:
    """Return the public key that receivers verify with, as `whpk_…`."""
    return "whpk_" + _base64(key.secret[32:])


def signature(keys: Sequence[bytes | PrivateKey], id_: str, timestamp_s: int, body: bytes) -> str:
    """Return the value of `webhook-signature`: the signatures of all keys, separated by spaces.

    `id_` is the webhook-id as sent, `timestamp_s` the time of the attempt in whole seconds since 1970, and `body` the
    exact bytes that are sent.
    """
    signed = f"{id_}.{timestamp_s}.".encode() + body
    return " ".join([_symmetric(k, signed) if isinstance(k, bytes) else _asymmetric(k, signed) for k in keys])


def hmac_headers(each: Signature, id_: str, timestamp_s: int, body: bytes) -> Iterator[tuple[str, str]]:
    """Yield the header with an HMAC, and the one with its timestamp if it has one."""
    if each.header is None:
        return
    if each.timestamp_header is not None:
        yield each.timestamp_header, str(timestamp_s)
    # The body separates the parts, so that nothing in it is taken for a field.
    signed = body.join(_filled(part, id_, timestamp_s).encode() for part in each.content.split("{body}"))
    digests = [hmac.digest(secret, signed, each.algorithm) for secret in (each.secret, *each.extra_secrets)]
    written = each.separator.join(map(bytes.hex if each.encoding == "hex" else _base64, digests))
    yield each.header, _filled(each.prefix, id_, timestamp_s) + written


def template_error(template: str, fields: Sequence[str] = _FIELDS) -> str | None:
    """Return why a template is not valid, without quoting it, or None."""
    if set(_FIELD.findall(template)) <= set(fields):
        return None
    return f"has an unknown field; the fields here are {', '.join(f'{{{field}}}' for field in fields)}"


def _filled(template: str, id_: str, timestamp_s: int) -> str:
    # The id comes last: a producer may have chosen one that contains a field.
    return template.replace("{timestamp}", str(timestamp_s)).replace("{id}", id_)


def _private_key(encoded: str, endpoint_id: str) -> PrivateKey:
    seed = _decoded(encoded, _ED25519)
    if len(seed) == 64:  # libsodium's form: the seed, then the public key
        seed = seed[:32]
    if len(seed) != 32:
        raise ValueError(f"the signing key has {len(seed)} bytes; an ed25519 key has 32")
    try:
        from nacl.bindings import crypto_sign_seed_keypair  # noqa: PLC0415 - an extra
    except ImportError:
        raise ValueError(
            f"keys that start with {_ED25519} require a package extra: run pip install '.[ed25519]' in a clone of the "
            "relay"
        ) from None
    return PrivateKey(crypto_sign_seed_keypair(seed)[1], endpoint_id)


def _symmetric(key: bytes, signed: bytes) -> str:
    mac = _keyed(key).copy()
    mac.update(signed)
    return "v1," + _base64(mac.digest())


@functools.lru_cache(maxsize=1024)
def _keyed(key: bytes) -> hmac.HMAC:
    """Return an HMAC to be copied. For a new one, OpenSSL looks up the algorithm and hashes the key again."""
    return hmac.new(key, digestmod="sha256")


def _asymmetric(key: PrivateKey, signed: bytes) -> str:
    """Return the signature as `v2a`, and as `v1a`, which it replaced, since many receivers know only that."""
    from nacl.bindings import crypto_sign  # noqa: PLC0415 - an extra

    digest = hashlib.sha256(f"{key.endpoint_id}.".encode() + signed).digest()
    return " ".join(
        f"{version}," + _base64(crypto_sign(content, key.secret)[:64])
        for version, content in (("v2a", digest), ("v1a", signed))
    )


def _decoded(encoded: str, prefix: str) -> bytes:
    try:
        return binascii.a2b_base64(encoded + "=" * (-len(encoded) % 4), strict_mode=True)
    except ValueError:
        raise ValueError(f"the signing secret is not base64 after {prefix}") from None


def _base64(data: bytes) -> str:
    return binascii.b2a_base64(data, newline=False).decode("ascii")
