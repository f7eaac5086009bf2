"""The fingerprints that replicas compare to detect differences in a destination's configuration."""

import hashlib
from dataclasses import replace

import pytest

from relay.model.destination import Destination, OAuth2, PrivateKey, Signature
from relay.model.fleet import Disagreement, Fingerprint
from relay.rules.diagnosis.fingerprints import compute_fingerprints, find_disagreement, fingerprint_input

SHOP = Destination("shop", "https://shop.example/hook", secrets=(b"old", b"new"))


def published(*replicas):
    """Returns fingerprints for replicas a, b, c and so on, each given as "URL SECRET...".

    Each replica is 100 s younger than the previous one.
    """
    return [
        Fingerprint("abcd"[number], each.split()[0], frozenset(each.split()[1:]), 1000.0 - 100 * number)
        for number, each in enumerate(replicas)
    ]


@pytest.mark.parametrize(
    "replicas", [("u",), ("u", "u"), ("u old", "u old"), ("u old", "u old new"), ("u old new", "u new", "u new")]
)
def test_replicas_with_the_same_url_and_a_common_secret_agree(replicas):
    assert find_disagreement(published(*replicas)) is None


@pytest.mark.parametrize(
    ("replicas", "expected"),
    [
        (("u old", "u old new", "v old"), Disagreement(["url"], [["a", "b"], ["c"]], 800.0)),
        (("u old", "u new", "u old"), Disagreement(["secrets"], [["a", "c"], ["b"]], 900.0)),
        (("u old", "u"), Disagreement(["secrets"], [["a"], ["b"]], 900.0)),
        (("u old", "v new"), Disagreement(["url", "secrets"], [["a"], ["b"]], 900.0)),
    ],
)
def test_config_mismatch_reports_the_differing_settings_the_replica_groups_and_its_age(replicas, expected):
    assert find_disagreement(published(*replicas)) == expected


@pytest.mark.parametrize(
    "change",
    [
        {"url": "https://shop.example/hook?tenant=2"},
        {"secrets": (b"old",)},
        {"secrets": (b"old", b"new", PrivateKey(b"key", "shop"))},
        {"signatures": (Signature("X-Signature", b"other"),)},
    ],
)
def test_url_and_every_kind_of_signing_secret_are_compared(change):
    assert fingerprint_input(replace(SHOP, **change)) != fingerprint_input(SHOP)


def test_tokens_limits_and_the_order_of_secrets_are_not_compared():
    own = {"headers": (("Authorization", "Bearer of-this-pod"),), "auth": OAuth2("https://id.example", "a", "b")}
    assert fingerprint_input(replace(SHOP, secrets=(b"new", b"old"), max_in_flight=1, **own)) == fingerprint_input(SHOP)


def test_fingerprints_are_scrypt_hashes_salted_per_database_and_destination():
    def slow(text, salt):
        return hashlib.scrypt(text, salt=salt, n=16_384, r=8, p=1, dklen=8).hex()

    # Replicas of different versions compare these values, so the algorithm must not change.
    assert compute_fingerprints("shop", fingerprint_input(replace(SHOP, secrets=(b"1",))), "17.5") == {
        "url": slow(b'"https://shop.example/hook"', b"17.5 shop url"),
        "secrets": [slow(b'"31"', b"17.5 shop secret")],
    }
