"""Detects replicas that use different URLs or signing secrets for a destination, by comparing hashes (fingerprints).

Anyone who can read a fingerprint can test guesses against it. Fingerprints are therefore salted scrypt hashes, so each
guess costs 16 MB of memory and as much time as computing the fingerprint.

Headers and the credentials in `auth` are not compared, because each replica may have its own token.

The URL fingerprint also covers the cloud provider in `auth`, and which of these features the destination uses:
`httpx.auth`, `success_when`, templated request bodies, and `when` or `query` in `requests`. A replica of any version is
therefore reported if it cannot load one of these settings and runs without it.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from relay.model.destination import Destination, HttpxAuth, Identity, PrivateKey
from relay.model.fleet import Disagreement, Fingerprint

#: The time allowed for a rolling deployment. Configuration differences are reported only if they last longer.
ROLLOUT_S = 600.0
_HASH_BYTES = 8


@dataclass(frozen=True, slots=True)
class FingerprintInput:
    """The values to hash for one destination: its URL, and its sorted, hex-encoded signing secrets."""

    url: str = field(repr=False)
    secrets: tuple[str, ...] = field(repr=False)


def fingerprint_input(destination: Destination) -> FingerprintInput:
    """Returns the parts of a destination that fingerprints compare: its URL and its signing keys."""
    keys = {key.secret if isinstance(key, PrivateKey) else key for key in destination.secrets}
    keys |= {signature.secret for signature in destination.signatures}
    url = f"{destination.url} {destination.auth.cloud}" if isinstance(destination.auth, Identity) else destination.url
    if any(template.overrides_content for template in destination.requests):
        url += " with bodies"
    if any(template.has_when_or_query for template in destination.requests):
        url += " with when or query"
    if isinstance(destination.auth, HttpxAuth) and destination.auth.factory:
        url += " with httpx.auth"
    if destination.checks_responses:
        url += " with success_when"
    return FingerprintInput(url, tuple(sorted(key.hex() for key in keys)))


def combined_fingerprint(targets: Mapping[str, FingerprintInput], salt: str) -> str:
    """Returns one hash for all destinations. To match it, an attacker must guess every URL and secret together."""
    return _hash([(name, target.url, target.secrets) for name, target in sorted(targets.items())], salt)


def compute_fingerprints(name: str, target: FingerprintInput, salt: str) -> dict[str, object]:
    """Returns one destination's fingerprints. Salting with the name hides whether destinations share a secret."""
    return {
        "url": _hash(target.url, f"{salt} {name} url"),
        "secrets": sorted(_hash(secret, f"{salt} {name} secret") for secret in target.secrets),
    }


def find_disagreement(published: Sequence[Fingerprint]) -> Disagreement | None:
    """Returns how the replicas' settings for one destination differ, or None if they agree.

    The secrets agree if all replicas share at least one secret, as during a rotation. A receiver with that secret
    accepts every request.
    """
    urls = {fingerprint.url for fingerprint in published}
    secrets = {fingerprint.secrets for fingerprint in published}
    about: list[Literal["url", "secrets"]] = []
    if len(urls) > 1:
        about.append("url")
    if len(secrets) > 1 and not frozenset.intersection(*secrets):
        about.append("secrets")
    if not about:
        return None
    groups: dict[object, list[Fingerprint]] = {}
    for fingerprint in published:
        groups.setdefault((fingerprint.url, fingerprint.secrets if "secrets" in about else None), []).append(
            fingerprint
        )
    # The disagreement began when the second-oldest group appeared.
    ages_s = sorted(max(fingerprint.age_s for fingerprint in group) for group in groups.values())
    return Disagreement(about, sorted(_replica_names(group) for group in groups.values()), ages_s[-2])


def _replica_names(group: Iterable[Fingerprint]) -> list[str]:
    return sorted(fingerprint.replica for fingerprint in group)


def _hash(value: object, salt: str) -> str:
    """Returns the salted scrypt hash of a value.

    Replicas of different versions compare the results, so neither the input nor the parameters may change.
    """
    return hashlib.scrypt(json.dumps(value).encode(), salt=salt.encode(), n=2**14, r=8, p=1, dklen=_HASH_BYTES).hex()
