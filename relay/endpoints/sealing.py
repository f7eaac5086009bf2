"""Seals (encrypts) the credentials that the SQL functions store as plaintext, and generates new signing secrets."""

import base64
import secrets
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from relay.config.endpoints.keyring import Keyring
from relay.database.connection.pool import Transaction
from relay.endpoints.validation import validate_filter, validate_headers, validate_secret, validate_url
from relay.errors import InvalidFieldError, UnreadableCredentialsError
from relay.model.endpoints import Credentials, EndpointPolicy, SigningSecret, url_origin

_FIELDS = ("url", "headers", "secret", "filter")


class CredentialsUpdate(NamedTuple):
    """The credentials to store for an endpoint. If `error` is set, nothing is sent to the endpoint."""

    name: str
    tenant: str
    credentials: Credentials
    error: str | None = None


def new_secret() -> SigningSecret:
    """Returns a random signing secret in the Standard Webhooks format."""
    return SigningSecret("whsec_" + base64.b64encode(secrets.token_bytes(32)).decode())


async def store(transaction: Transaction, keyring: Keyring, changes: Sequence[CredentialsUpdate]) -> None:
    """Encrypts and writes credentials. The transaction must have locked the rows before reading them."""
    sealed = [keyring.seal(each.name, each.tenant, each.credentials) for each in changes]
    parameters = {
        "names": [each.name for each in changes],
        "origins": [None if each.error else url_origin(each.credentials.url) for each in changes],
        "faults": [each.error for each in changes],
        "key_ids": [each.key_id for each in sealed],
        "sealed": [each.sealed for each in sealed],
    }
    await transaction.fetch("endpoint_seal", parameters)


async def seal(transaction: Transaction, keyring: Keyring, policy: EndpointPolicy, names: Sequence[str]) -> int:
    """Encrypts the plaintext credentials of these endpoints, skipping locked rows. Returns the number encrypted.

    If the URL or headers have changed, also adds a maintenance task that retries the jobs that failed before the
    change. Adding it here is early enough, because nothing is sent between a change and its encryption.
    """
    changes, to_retry = [], []
    for row in await transaction.fetch("endpoint_unsealed", {"names": list(names), "key_ids": keyring.ids}):
        try:
            before = keyring.open(row.name, row.tenant, row.key_id, row.sealed) if row.sealed else None
        except UnreadableCredentialsError as error:
            await transaction.fetch("endpoint_set_error", {"name": row.name, "fault": str(error)})
            continue
        # Up to schema version 51, changing only the filter stored an empty object in `unsealed`.
        changed = _FIELDS if before is None else row.unsealed.keys() or {"filter"}
        merged = CredentialsUpdate(row.name, row.tenant, _merge_credentials(before, row.unsealed), row.fault)
        changes.append(validate_update(merged, row.filter, policy, changed))
        if before is not None and may_fix_delivery(before, changes[-1]):
            to_retry.append(row.name)
    if changes:
        await store(transaction, keyring, changes)
    if to_retry:
        await transaction.fetch("endpoint_chore_retry", {"names": to_retry})
    return len(changes)


def may_fix_delivery(before: Credentials, change: CredentialsUpdate) -> bool:
    """Whether the update is valid and changes the URL or headers, so that a failed job may now succeed."""
    after = change.credentials
    return change.error is None and (after.url, dict(after.headers)) != (before.url, dict(before.headers))


def validate_update(
    change: CredentialsUpdate, filter_text: str | None, policy: EndpointPolicy, changed: Collection[str]
) -> CredentialsUpdate:
    """Validates the `changed` fields (url, headers, secret, filter). Returns the update with its first error, if any.

    Unchanged fields were valid when they were stored, and a rule that has since become stricter must not stop the
    endpoint. But if the endpoint already had an error (`change.error`), any field may be the cause, so all are checked.
    """
    credentials, fields = change.credentials, _FIELDS if change.error else changed
    try:
        url = validate_url(credentials.url, policy) if "url" in fields else credentials.url
        if "headers" in fields:
            validate_headers(dict(credentials.headers), policy)
        for secret in credentials.secrets if "secret" in fields else ():
            validate_secret(secret.text)
        if filter_text is not None:
            validate_filter(filter_text, stored="filter" not in fields)
    except InvalidFieldError as error:
        # Store the invalid update anyway, so that no plaintext remains and the tenant only has to correct this field.
        return change._replace(error=str(error))
    return change._replace(credentials=replace(credentials, url=url), error=None)


def _merge_credentials(before: Credentials | None, unsealed: Mapping[str, Any]) -> Credentials:
    if before is None:
        secret = SigningSecret(unsealed["secret"]) if "secret" in unsealed else new_secret()
        before = Credentials("", (), (secret,))
    headers = tuple(unsealed["headers"].items()) if "headers" in unsealed else before.headers
    return Credentials(unsealed.get("url", before.url), headers, before.secrets)
