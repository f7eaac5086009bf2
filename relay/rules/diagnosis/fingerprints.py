"""Whether replicas send a destination's jobs to the same URL and sign them alike, without publishing either.

Whoever reads a fingerprint can test guesses against it. So it is a salted scrypt hash, which makes each guess cost
16 MB and as much time as the fingerprint itself.

Headers and `auth` are not compared: each replica may have a token of its own. But the cloud of an identity counts as a
part of the URL, and so does the use of bodies in `requests`, `httpx.auth` or `success_when`. So a replica that cannot
read such a setting, and goes on without it, is reported whatever its version.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from relay.model.destination import Destination, HttpxAuth, Identity, PrivateKey
from relay.model.fleet import Disagreement, Fingerprint

#: For how many seconds replicas may disagree, as they do during a rollout.
ROLLOUT_S = 600.0
_BYTES = 8


@dataclass(frozen=True, slots=True)
class FingerprintInput:
    """What is compared of a destination: its URL, and its signing secrets in hexadecimal, sorted."""

    url: str = field(repr=False)
    secrets: tuple[str, ...] = field(repr=False)


def fingerprint_input(destination: Destination) -> FingerprintInput:
    """Returns the parts of a destination that fingerprints compare: its URL and its signing keys."""
    keys = {each.secret if isinstance(each, PrivateKey) else each for each in destination.secrets}
    keys |= {each.secret for each in destination.signatures}
    url = f"{destination.url} {destination.auth.cloud}" if isinstance(destination.auth, Identity) else destination.url
    if any(form.overrides_content for form in destination.requests):
        url += " with bodies"
    if any(form.has_when_or_query for form in destination.requests):
        url += " with when or query"
    if isinstance(destination.auth, HttpxAuth) and destination.auth.factory:
        url += " with httpx.auth"
    if destination.checks_responses:
        url += " with success_when"
    return FingerprintInput(url, tuple(sorted(key.hex() for key in keys)))


def combined_fingerprint(targets: Mapping[str, FingerprintInput], salt: str) -> str:
    """Returns one fingerprint of all destinations. It confirms only a guess of all URLs and secrets at once."""
    return _hash([(name, each.url, each.secrets) for name, each in sorted(targets.items())], salt)


def compute_fingerprints(name: str, compared: FingerprintInput, salt: str) -> dict[str, object]:
    """Returns the fingerprints of one destination. They do not show that another destination has the same secret."""
    return {
        "url": _hash(compared.url, f"{salt} {name} url"),
        "secrets": sorted(_hash(each, f"{salt} {name} secret") for each in compared.secrets),
    }


def find_disagreement(published: Sequence[Fingerprint]) -> Disagreement | None:
    """Returns how the replicas of one destination disagree, or None if they agree.

    They agree on secrets if one is common to all, as during a rotation: a receiver that has it accepts every request.
    """
    urls = {each.url for each in published}
    secrets = {each.secrets for each in published}
    about: list[Literal["url", "secrets"]] = []
    if len(urls) > 1:
        about.append("url")
    if len(secrets) > 1 and not frozenset.intersection(*secrets):
        about.append("secrets")
    if not about:
        return None
    groups: dict[object, list[Fingerprint]] = {}
    for each in published:
        groups.setdefault((each.url, each.secrets if "secrets" in about else None), []).append(each)
    # It began when the second group appeared.
    ages_s = sorted(max(each.age_s for each in group) for group in groups.values())
    return Disagreement(about, sorted(_names(group) for group in groups.values()), ages_s[-2])


def _names(group: Iterable[Fingerprint]) -> list[str]:
    return sorted(each.replica for each in group)


def _hash(value: object, salt: str) -> str:
    """Returns the salted scrypt hash of a value.

    Replicas of different versions compare the results, so neither the input nor the parameters may change.
    """
    return hashlib.scrypt(json.dumps(value).encode(), salt=salt.encode(), n=2**14, r=8, p=1, dklen=_BYTES).hex()
