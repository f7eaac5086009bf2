"""Shows and rotates the signing secret of an endpoint."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from relay.endpoints import sealing
from relay.endpoints.scope import TenantScope, check_text
from relay.endpoints.validation import validate_secret
from relay.errors import InvalidFieldError, RelayError
from relay.model.endpoints import SigningSecret

#: The maximum number of previous secrets that stay in use after a rotation. Each adds a signature to every request.
MAX_PREVIOUS_SECRETS = 4


@dataclass(frozen=True, slots=True)
class CurrentSecret:
    """An endpoint's signing secret. `previous_until` lists when each previous secret that is still in use expires."""

    endpoint: str
    secret: str = field(repr=False)
    previous_until: list[datetime]


async def show_secret(scope: TenantScope, name: str) -> CurrentSecret:
    """Returns the secret. Raises NotFoundError or UnreadableCredentialsError."""
    async with scope.transaction() as transaction:
        row = await scope.lock_endpoint(transaction, name)
    return _to_current_secret(name, scope.credentials(row).secrets, row.now_epoch_s)


async def rotate(
    scope: TenantScope,
    name: str,
    *,
    secret: str | None = None,
    overlap_s: float | None = None,
    replacing: str | None = None,
) -> CurrentSecret:
    """Replaces the signing secret with `secret`, or with a generated secret. Passing the current secret is a no-op.

    Requests are also signed with the previous secrets for `overlap_s`. The setting `rotation_overlap_s` is both its
    default and its maximum. Raises NotFoundError, InvalidFieldError or UnreadableCredentialsError, and RelayError if
    `replacing` is given and is not the current secret.
    """
    max_overlap_s = scope.policy.rotation_overlap_s
    async with scope.transaction() as transaction:
        row = await scope.lock_endpoint(transaction, name)
        if overlap_s is not None and not 0 <= overlap_s <= max_overlap_s:
            raise InvalidFieldError("overlap_s", f"expected 0 to {max_overlap_s:.15g} seconds")
        check_text(secret=secret)
        new_secret = sealing.new_secret() if secret is None else SigningSecret(validate_secret(secret))
        before = scope.credentials(row)
        if replacing not in {None, before.secrets[0].text}:
            raise RelayError("the secret has just been rotated; nothing was changed")
        if new_secret == before.secrets[0]:
            return _to_current_secret(name, before.secrets, row.now_epoch_s)
        overlap_s = max_overlap_s if overlap_s is None else overlap_s
        expiring = [
            replace(previous, until_epoch_s=min(previous.until_epoch_s or math.inf, row.now_epoch_s + overlap_s))
            for previous in before.secrets
            if previous.text != new_secret.text and _is_valid(previous)
        ]
        secrets = (new_secret, *_unexpired(expiring, row.now_epoch_s)[:MAX_PREVIOUS_SECRETS])
        rotated = sealing.CredentialsUpdate(name, scope.tenant, replace(before, secrets=secrets), row.fault)
        await sealing.store(
            transaction, scope.keyring, [sealing.validate_update(rotated, row.filter, scope.policy, ())]
        )
        await scope.audit(transaction, "endpoint rotate", name, imported=secret is not None, overlap_s=overlap_s)
    return _to_current_secret(name, secrets, row.now_epoch_s)


def _is_valid(secret: SigningSecret) -> bool:
    """Whether the secret is usable for signing. A secret imported through SQL is stored even if it is invalid."""
    try:
        validate_secret(secret.text)
    except InvalidFieldError:
        return False
    return True


def _unexpired(previous: Sequence[SigningSecret], now_epoch_s: float) -> list[SigningSecret]:
    return [secret for secret in previous if (secret.until_epoch_s or 0) > now_epoch_s]


def _to_current_secret(name: str, secrets: Sequence[SigningSecret], now_epoch_s: float) -> CurrentSecret:
    expiry_times = [
        datetime.fromtimestamp(secret.until_epoch_s or 0, UTC) for secret in _unexpired(secrets[1:], now_epoch_s)
    ]
    return CurrentSecret(name, secrets[0].text, expiry_times)
