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

#: How many earlier secrets sign beside the current one. Each adds a signature to every request.
MAX_PREVIOUS_SECRETS = 4


@dataclass(frozen=True, slots=True)
class CurrentSecret:
    """The signing secret of an endpoint, and for each earlier one that still signs the time when it stops."""

    endpoint: str
    secret: str = field(repr=False)
    previous_until: list[datetime]


async def show_secret(scope: TenantScope, name: str) -> CurrentSecret:
    """Returns the secret. Raises NotFoundError or UnreadableCredentialsError."""
    async with scope.transaction() as transaction:
        row = await scope.lock_endpoint(transaction, name)
    return _current(name, scope.credentials(row).secrets, row.now_epoch_s)


async def rotate(
    scope: TenantScope,
    name: str,
    *,
    secret: str | None = None,
    overlap_s: float | None = None,
    replacing: str | None = None,
) -> CurrentSecret:
    """Gives the endpoint a new or an imported secret. Importing the current one again changes nothing.

    The earlier secrets sign too for `overlap_s`, which is `rotation_overlap_s` by default and at most. Raises
    NotFoundError, InvalidFieldError or UnreadableCredentialsError, and RelayError if `replacing` is given and is not
    the current secret.
    """
    longest_s = scope.policy.rotation_overlap_s
    async with scope.transaction() as transaction:
        row = await scope.lock_endpoint(transaction, name)
        if overlap_s is not None and not 0 <= overlap_s <= longest_s:
            raise InvalidFieldError("overlap_s", f"expected 0 to {longest_s:.15g} seconds")
        check_text(secret=secret)
        newest = sealing.new_secret() if secret is None else SigningSecret(validate_secret(secret))
        before = scope.credentials(row)
        if replacing not in {None, before.secrets[0].text}:
            raise RelayError("the secret has just been rotated; nothing was changed")
        if newest == before.secrets[0]:
            return _current(name, before.secrets, row.now_epoch_s)
        overlap_s = longest_s if overlap_s is None else overlap_s
        ending = [
            replace(each, until_epoch_s=min(each.until_epoch_s or math.inf, row.now_epoch_s + overlap_s))
            for each in before.secrets
            if each.text != newest.text and _is_valid(each)
        ]
        secrets = (newest, *_signing(ending, row.now_epoch_s)[:MAX_PREVIOUS_SECRETS])
        rotated = sealing.CredentialsUpdate(name, scope.tenant, replace(before, secrets=secrets), row.fault)
        await sealing.store(
            transaction, scope.keyring, [sealing.validate_update(rotated, row.filter, scope.policy, ())]
        )
        await scope.audit(transaction, "endpoint rotate", name, imported=secret is not None, overlap_s=overlap_s)
    return _current(name, secrets, row.now_epoch_s)


def _is_valid(secret: SigningSecret) -> bool:
    """Whether the secret can sign. One that was imported in SQL is stored even if it cannot."""
    try:
        validate_secret(secret.text)
    except InvalidFieldError:
        return False
    return True


def _signing(previous: Sequence[SigningSecret], now_epoch_s: float) -> list[SigningSecret]:
    return [each for each in previous if (each.until_epoch_s or 0) > now_epoch_s]


def _current(name: str, secrets: Sequence[SigningSecret], now_epoch_s: float) -> CurrentSecret:
    ends = [datetime.fromtimestamp(each.until_epoch_s or 0, UTC) for each in _signing(secrets[1:], now_epoch_s)]
    return CurrentSecret(name, secrets[0].text, ends)
