"""Each kind of signature is verified by the library that receivers use."""

import base64
import hashlib
import hmac
import time
from collections.abc import Callable
from dataclasses import replace

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from slack_sdk.signature import SignatureVerifier
from standardwebhooks import Webhook, WebhookAsymmetric, WebhookVerificationError

from relay.model.delivery import Job
from relay.model.destination import Destination, PrivateKey, Signature
from relay.rules.requests.headers import build_headers
from relay.rules.requests.signing import public_key, signing_key
from tests.support.config_loading import Load, LoadErrors
from tests.support.signatures import JOB, SECRET, signing_destination

# The example of the specification: github.com/standard-webhooks/standard-webhooks.
WHSK, WHPK = "whsk_4uKPjji/dhB8w6GW3YYDnIMYvXcdHrvH6lidTr4Z+EY=", "whpk_uWKK13PfwqyOgrqT0OrWKcS2uVD7e89+oUKnkoPjx7w="
ENDPOINT = "ep_2fVZdC8Kx9TR4ZoCqHWt3NnLgRb"
EXAMPLE = Job(
    id=7, destination="shop", topic="contact.created", entity_key=None,
    idempotency_key="msg_2KWPBgLlAfxdpx2AI54pPJ85f4W", content_type="application/json",
    body=b'{"type":"contact.created","timestamp":"2022-11-03T20:26:10.344522Z",'
    b'"data":{"id":"1f81eb52-5198-4599-803e-771906343485"}}',
    headers={}, attempts=1, claims=1,
)  # fmt: skip
V2A = "v2a,kG9XaxZjAEpKB8KeQQb5G1Xp73YH5Rf5gxoWe7cg1kYMiyspdtZXe9w+dAwKeOurAwxfqmlOG/QR4m9s37DzAg=="


def sent(destination: Destination, job: Job = JOB, timestamp_s: int | None = None) -> dict[str, str]:
    """Returns the headers that the relay would send for this job."""
    return dict(build_headers(job, destination, int(time.time()) if timestamp_s is None else timestamp_s))


def stripe(body: bytes, headers: dict[str, str]) -> bool:
    """Whether Stripe's library accepts the request."""
    from stripe import SignatureVerificationError, WebhookSignature  # noqa: PLC0415 - takes a second

    try:
        return bool(WebhookSignature.verify_header(body.decode(), headers["Stripe-Signature"], SECRET, 300))
    except SignatureVerificationError:
        return False


def slack(body: bytes, headers: dict[str, str]) -> bool:
    """Whether Slack's library accepts the request."""
    return SignatureVerifier(SECRET).is_valid_request(body, headers)


@pytest.mark.parametrize(("preset", "verified"), [("stripe", stripe), ("slack", slack)])
def test_stripe_and_slack_libraries_verify_their_signature_presets(
    loaded: Load, preset: str, verified: Callable[[bytes, dict[str, str]], bool]
) -> None:
    destination = signing_destination(loaded, f"{{preset: {preset}, secret: {{env: K}}}}")
    assert verified(JOB.body, sent(destination))
    assert not verified(JOB.body + b" ", sent(destination))
    assert not verified(JOB.body, sent(destination, timestamp_s=int(time.time()) - 600))


@pytest.mark.parametrize(
    ("preset", "header", "value"),
    [
        # docs.github.com: "Validating webhook deliveries" has this example.
        ("github", "X-Hub-Signature-256", "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"),
        ("shopify", "X-Shopify-Hmac-Sha256", "dXEH6g6yUJ/CESIczphLijdXC211hsIsRvQ3nIsEPhc="),
    ],
)
def test_github_and_shopify_presets_match_the_published_test_vector(
    loaded: Load, preset: str, header: str, value: str
) -> None:
    [signature] = signing_destination(loaded, f"{{preset: {preset}, secret: {{env: K}}}}").signatures
    published = Destination("shop", "", signatures=(replace(signature, secret=b"It's a Secret to Everybody"),))
    assert sent(published, replace(JOB, body=b"Hello, World!"))[header] == value


@pytest.mark.parametrize("algorithm", ["sha1", "sha256", "sha512"])
@pytest.mark.parametrize("encoding", ["hex", "base64"])
def test_custom_signature_uses_the_configured_algorithm_encoding_and_templates(
    loaded: Load, algorithm: str, encoding: str
) -> None:
    form = f"header: X-Own, algorithm: {algorithm}, encoding: {encoding}, prefix: '{{timestamp}} {{id}}='"
    destination = signing_destination(
        loaded, f"{{secret: {{env: K}}, {form}, content: '{{id}}|{{timestamp}}|{{body}}|{{id}}'}}"
    )
    digest = hmac.digest(
        SECRET.encode(), b"%b|9|%b|%b" % (b"k{timestamp}{body}", JOB.body, b"k{timestamp}{body}"), algorithm
    )
    expected = digest.hex() if encoding == "hex" else base64.b64encode(digest).decode()
    assert sent(destination, timestamp_s=9)["X-Own"] == f"9 k{{timestamp}}{{body}}={expected}"


def test_request_can_have_several_signatures(loaded: Load) -> None:
    presets = [f"{{preset: {name}, secret: {{env: K}}}}" for name in ("github", "shopify", "slack", "stripe")]
    found = sent(signing_destination(loaded, *presets, more=", secrets: [{env: S}]"))
    assert {"X-Hub-Signature-256", "X-Shopify-Hmac-Sha256", "X-Slack-Signature", "Stripe-Signature"} <= found.keys()
    assert found["webhook-signature"].startswith("v1,")


def test_explicit_header_setting_overrides_the_signature_preset(loaded: Load) -> None:
    [signature] = signing_destination(loaded, "{preset: github, secret: {env: K}, header: X-Signature}").signatures
    assert (signature.header, signature.prefix) == ("X-Signature", "sha256=")


def test_github_and_shopify_presets_add_the_headers_their_middleware_requires(loaded: Load) -> None:
    presets = [f"{{preset: {name}, secret: {{env: K}}}}" for name in ("github", "shopify")]
    found = sent(signing_destination(loaded, *presets, more=", key_suffix: a"))
    assert found["X-GitHub-Event"] == found["X-Shopify-Topic"] == JOB.topic
    assert found["X-GitHub-Delivery"] == found["X-Shopify-Webhook-Id"] == found["Idempotency-Key"]
    assert (found["X-Shopify-Shop-Domain"], found["X-Shopify-API-Version"]) == ("outbox-relay.invalid", "unstable")


def test_destination_and_job_headers_override_the_extra_headers_of_a_preset(loaded: Load) -> None:
    presets = ("{preset: github, secret: {env: K}}", "{preset: github, secret: {env: S}, header: X-Next}")
    destination = signing_destination(loaded, *presets, more=", headers: {x-github-event: push}")

    def added(job: Job) -> list[str]:
        return [value for name, value in build_headers(job, destination, 9) if name.lower().startswith("x-github-")]

    assert added(JOB) == ["push", JOB.idempotency_key]
    assert added(replace(JOB, headers={"X-GITHUB-DELIVERY": "own"})) == ["push", "own"]


def test_job_headers_cannot_override_signature_headers() -> None:
    signed = Destination("shop", "", signatures=(Signature("X-Signature", b"k", timestamp_header="X-Time"),))
    forged = replace(JOB, headers={"x-signature": "forged", "X-TIME": "0", "X-Own": "1"})
    assert [name for name, _ in build_headers(forged, signed, 9)][-3:] == ["X-Time", "X-Signature", "X-Own"]


def test_ed25519_signature_matches_the_standard_webhooks_test_vector() -> None:
    key = signing_key(WHSK, ENDPOINT)
    assert isinstance(key, PrivateKey)
    assert public_key(key) == WHPK
    found = sent(Destination("shop", "", secrets=(key,)), EXAMPLE, 1674087231)["webhook-signature"]
    assert found.split(" ")[0] == V2A


def test_standardwebhooks_library_verifies_with_the_public_key(loaded: Load) -> None:
    text = "destinations: {shop: {url: 'https://shop.example', secrets: [{env: A}, {env: S}]}}"
    [destination] = loaded(text, A=WHSK).resolved_destinations()
    found = sent(destination)
    WebhookAsymmetric("shop", [WHPK]).verify(JOB.body, found)
    # The signature is not valid for another destination.
    with pytest.raises(WebhookVerificationError):
        WebhookAsymmetric("other", [WHPK]).verify(JOB.body, found)
    # A receiver that still has the shared secret accepts the same request.
    Webhook("whsec_" + "QUJD" * 8).verify(JOB.body, found)


def test_ed25519_key_also_produces_a_valid_legacy_v1a_signature() -> None:
    found = sent(Destination("shop", "", secrets=(signing_key(WHSK, "shop"),)), timestamp_s=9)["webhook-signature"]
    [signature] = [each[4:] for each in found.split(" ") if each.startswith("v1a,")]
    key = Ed25519PublicKey.from_public_bytes(base64.b64decode(WHPK[5:]))
    key.verify(base64.b64decode(signature), f"{JOB.idempotency_key}.9.".encode() + JOB.body)


def test_64_byte_libsodium_key_equals_the_32_byte_private_key() -> None:
    both = base64.b64decode(WHSK[5:]) + base64.b64decode(WHPK[5:])
    assert signing_key("whsk_" + base64.b64encode(both).decode(), "shop") == signing_key(WHSK, "shop")


@pytest.mark.parametrize(
    ("key", "why"),
    [
        (WHPK, "this is a public key, for receivers; the relay signs with the private one, whsk_…"),
        ("whsk_" + "QUJD" * 8, "the signing key has 24 bytes; an ed25519 key has 32"),
        ("whsk_hunter2!", "the signing secret is not base64 after whsk_"),
        ("whsec_" + "QUJD" * 2, "the signing secret has 6 bytes; it must have 24 to 64"),
        (
            hashlib.sha256(b"").hexdigest(),
            "a signing secret starts with whsec_, followed by 24 to 64 bytes in base64, or with whsk_",
        ),
    ],
)
def test_signing_key_of_the_wrong_kind_or_length_is_rejected(refused: LoadErrors, key: str, why: str) -> None:
    [line] = refused("destinations: {shop: {url: 'https://shop.example', secrets: [{env: K}]}}", K=key)
    assert line == f"relay.yaml:1: destinations.shop.secrets[0]: env K: {why}"
