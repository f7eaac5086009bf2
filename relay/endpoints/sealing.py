"""Encrypts the credentials that the SQL functions have left in clear, and gives a new endpoint its secret."""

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
    """The credentials to store for an endpoint. With a `fault`, nothing is sent to it."""

    name: str
    tenant: str
    credentials: Credentials
    error: str | None = None


def new_secret() -> SigningSecret:
    """Returns a random secret in the form of Standard Webhooks."""
    return SigningSecret("whsec_" + base64.b64encode(secrets.token_bytes(32)).decode())


async def store(transaction: Transaction, keyring: Keyring, changes: Sequence[CredentialsUpdate]) -> None:
    """Encrypts and writes credentials. The transaction has locked the rows, and has read them since."""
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
    """Seals those of these endpoints that need it, and that no other session has locked. Returns their number.

    Nothing is sent between a change and its seal, so this is when a maintenance task is added that retries the jobs
    which have failed before the change.
    """
    changes, repaired = [], []
    for row in await transaction.fetch("endpoint_unsealed", {"names": list(names), "key_ids": keyring.ids}):
        try:
            before = keyring.open(row.name, row.tenant, row.key_id, row.sealed) if row.sealed else None
        except UnreadableCredentialsError as error:
            await transaction.fetch("endpoint_set_error", {"name": row.name, "fault": str(error)})
            continue
        # Up to schema 51, a change of the filter alone left an empty object.
        changed = _FIELDS if before is None else row.unsealed.keys() or {"filter"}
        merged = CredentialsUpdate(row.name, row.tenant, _merged(before, row.unsealed), row.fault)
        changes.append(validate_update(merged, row.filter, policy, changed))
        if before is not None and may_fix_delivery(before, changes[-1]):
            repaired.append(row.name)
    if changes:
        await store(transaction, keyring, changes)
    if repaired:
        await transaction.fetch("endpoint_chore_retry", {"names": repaired})
    return len(changes)


def may_fix_delivery(before: Credentials, change: CredentialsUpdate) -> bool:
    """Whether requests go to another URL or have other headers, so that a job which has failed may now succeed."""
    after = change.credentials
    return change.error is None and (after.url, dict(after.headers)) != (before.url, dict(before.headers))


def validate_update(
    change: CredentialsUpdate, filter_text: str | None, policy: EndpointPolicy, changed: Collection[str]
) -> CredentialsUpdate:
    """Returns what to store, with the first fault of the `changed` values: url, headers, secret and filter.

    The other values were accepted when they were stored, and a rule that has become stricter since must not stop their
    endpoint. But `change.fault`, the one that the endpoint had before, may lie in any value, so all are checked then.
    """
    credentials, fields = change.credentials, _FIELDS if change.error else changed
    try:
        url = validate_url(credentials.url, policy) if "url" in fields else credentials.url
        if "headers" in fields:
            validate_headers(dict(credentials.headers), policy)
        for each in credentials.secrets if "secret" in fields else ():
            validate_secret(each.text)
        if filter_text is not None:
            validate_filter(filter_text, stored="filter" not in fields)
    except InvalidFieldError as error:
        # Stored all the same, so that nothing stays in clear and a later change has to correct only this field.
        return change._replace(error=str(error))
    return change._replace(credentials=replace(credentials, url=url), error=None)


def _merged(before: Credentials | None, unsealed: Mapping[str, Any]) -> Credentials:
    if before is None:
        secret = SigningSecret(unsealed["secret"]) if "secret" in unsealed else new_secret()
        before = Credentials("", (), (secret,))
    headers = tuple(unsealed["headers"].items()) if "headers" in unsealed else before.headers
    return Credentials(unsealed.get("url", before.url), headers, before.secrets)
