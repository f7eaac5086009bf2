"""Adds, changes and deletes the endpoints of a tenant.

Each change is one transaction that calls the same SQL function that applications use, so limits and audit logging are
identical. The function receives only the URL's origin, and no headers or secrets. The credentials are then stored
encrypted in the same transaction, so they never reach PostgreSQL in plaintext.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from relay.database.statements import as_jsonb
from relay.database.wake import notify_replicas
from relay.endpoints import sealing
from relay.endpoints.scope import TenantScope, check_text, is_endpoint_name, no_such_endpoint
from relay.endpoints.validation import validate_filter, validate_headers, validate_secret, validate_url
from relay.errors import InvalidFieldError
from relay.model.endpoints import Credentials, EndpointState, EndpointWarning, SigningSecret, url_origin
from relay.operator.endpoints import quota, retrying, viewing
from relay.operator.endpoints.viewing import Endpoint

#: Set `EndpointFields.filter` to this value to remove an endpoint's filter.
NO_FILTER = "null"


@dataclass(frozen=True, slots=True)
class EndpointFields:
    """The endpoint fields that a tenant can set. `filter` is JSON text.

    None selects the default when adding an endpoint, and keeps the current value when changing an endpoint.
    """

    url: str | None = field(default=None, repr=False)
    topics: Sequence[str] | None = None
    description: str | None = None
    headers: Mapping[str, str] | None = field(default=None, repr=False)
    filter: str | None = None
    on_dead: str | None = None


@dataclass(frozen=True, slots=True)
class Added:
    """The result of adding an endpoint, including its signing secret.

    `created` is false if an endpoint with the same idempotency key already exists. That endpoint is returned unchanged,
    and `differs` lists the fields in which it differs from the request. Omitted fields are compared using their
    defaults. `warnings` do not prevent the endpoint from being saved.
    """

    endpoint: Endpoint
    secret: str = field(repr=False)
    created: bool
    differs: list[str]
    warnings: list[EndpointWarning] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Deleted:
    """An endpoint that was deleted."""

    name: str
    tenant: str


async def add(
    scope: TenantScope, fields: EndpointFields, *, secret: str | None = None, idempotency_key: str | None = None
) -> Added:
    """Adds an endpoint, and generates its signing secret unless `secret` is given. Raises InvalidFieldError."""
    check_text(secret=secret, idempotency_key=idempotency_key)
    fields = _validate_fields(scope, fields)
    if fields.url is None:
        raise InvalidFieldError("url", "is required")
    signing_secret = sealing.new_secret() if secret is None else SigningSecret(validate_secret(secret))
    credentials = Credentials(fields.url, tuple((fields.headers or {}).items()), (signing_secret,))
    async with scope.transaction() as transaction:
        arguments = {**_sql_arguments(scope, fields), "idempotency_key": idempotency_key}
        [(name,)] = await transaction.fetch("endpoint_add", arguments)
        [(created,)] = await transaction.fetch("endpoint_is_new", {"name": name})
        if created:
            await sealing.store(
                transaction, scope.keyring, [sealing.CredentialsUpdate(name, scope.tenant, credentials)]
            )
        else:
            credentials = scope.credentials(await scope.lock_endpoint(transaction, name))
    endpoint = await viewing.show(scope, name, with_url=True)
    differs = [] if created else _differences(fields, secret, endpoint, credentials)
    return Added(endpoint, credentials.secrets[0].text, created, differs)


async def change(
    scope: TenantScope, name: str, fields: EndpointFields, *, state: EndpointState | None = None
) -> Endpoint:
    """Updates an endpoint. Changing the URL's origin removes the headers, unless `fields` supplies new headers.

    Changing the URL, headers or state of a failing endpoint schedules an immediate probe request. Changing the URL or
    headers also retries the jobs that are in backoff. The probe and the retry together count as one test against the
    tenant's hourly quota.

    Raises NotFoundError, InvalidFieldError or UnreadableCredentialsError.
    """
    await write_change(scope, name, fields, state=state)
    return await viewing.show(scope, name, with_url=True)


async def write_change(
    scope: TenantScope, name: str, fields: EndpointFields, *, state: EndpointState | None = None
) -> bool:
    """Commits an update as described in `change`, without reading the endpoint back.

    Returns False if the update may have fixed delivery but the waiting jobs were not retried, for example because the
    tenant's test quota is used up.
    """
    async with scope.transaction() as transaction:
        row = await scope.lock_endpoint(transaction, name)
        if fields.filter == row.filter and row.fault is None:
            fields = replace(fields, filter=None)
        fields = _validate_fields(scope, fields)
        # Pass an empty object instead of the secret headers, so that the SQL function still audits the change.
        headers = None if fields.headers is None else as_jsonb({})
        arguments = {**_sql_arguments(scope, fields), "name": name, "headers": headers, "state": state}
        await transaction.fetch("endpoint_change", arguments)
        may_be_fixed = charged = False
        if (fields.url, fields.headers, fields.filter) != (None, None, None):
            before = scope.credentials(row)
            credentials = _updated_credentials(before, fields, row.origin)
            filter_text = {None: row.filter, NO_FILTER: None}.get(fields.filter, fields.filter)
            # The new values were validated above, so pass an empty tuple as the changed fields to validate.
            update = sealing.validate_update(
                sealing.CredentialsUpdate(name, scope.tenant, credentials, row.fault), filter_text, scope.policy, ()
            )
            await sealing.store(transaction, scope.keyring, [update])
            may_be_fixed = sealing.may_fix_delivery(before, update)
        if (fields.url, fields.headers) != (None, None) or state not in {None, row.state}:
            charged = await quota.charge_probe(scope, transaction, row, active=(state or row.state) == "active")
        if not may_be_fixed:
            return True
        retried = await retrying.retry_after_change(scope, transaction, name, charged=charged)
    await notify_replicas(scope.database, [name])
    return retried


async def pause(scope: TenantScope, name: str) -> Endpoint:
    """Pauses an endpoint. Its existing and new jobs stay queued until it is resumed."""
    return await change(scope, name, EndpointFields(), state="paused")


async def resume(scope: TenantScope, name: str) -> Endpoint:
    """Makes a paused or disabled endpoint active. Raises InvalidFieldError if the operator has disabled it."""
    return await change(scope, name, EndpointFields(), state="active")


async def delete(scope: TenantScope, name: str) -> Deleted:
    """Deletes an endpoint. A replica discards its waiting jobs later. Raises NotFoundError."""
    if not is_endpoint_name(name):
        raise no_such_endpoint()
    async with scope.transaction() as transaction:
        [(deleted,)] = await transaction.fetch("endpoint_delete", {**scope.parameters, "name": name})
    if not deleted:
        raise no_such_endpoint()
    return Deleted(name, scope.tenant)


def _validate_fields(scope: TenantScope, fields: EndpointFields) -> EndpointFields:
    """Validates the fields and normalizes the URL. Topics and lengths are validated later, by the SQL functions."""
    check_text(url=fields.url, description=fields.description, filter=fields.filter, on_dead=fields.on_dead)
    check_text(topics="".join(fields.topics or ()))
    if fields.headers is not None:
        validate_headers(fields.headers, scope.policy)
    if fields.filter is not None and fields.filter != NO_FILTER:
        validate_filter(fields.filter)
    return fields if fields.url is None else replace(fields, url=validate_url(fields.url, scope.policy))


def _differences(requested: EndpointFields, secret: str | None, endpoint: Endpoint, stored: Credentials) -> list[str]:
    """Returns the names of the fields in which the request differs from the stored endpoint.

    Values are normalized before they are compared. The defaults for omitted fields must match outbox.add_endpoint.
    """
    pairs = {
        "url": (requested.url, stored.url),
        "topics": (set(requested.topics or "*"), set(endpoint.topics)),
        "description": (requested.description or "", endpoint.description),
        "headers": tuple(
            {name.lower(): value for name, value in headers}
            for headers in ((requested.headers or {}).items(), stored.headers)
        ),
        "filter": (_normalize_filter(requested.filter), _normalize_filter(endpoint.filter_text)),
        "on_dead": (requested.on_dead or "skip", endpoint.on_dead),
        "secret": (secret or stored.secrets[0].text, stored.secrets[0].text),
    }
    return [name for name, (left, right) in pairs.items() if left != right]


def _normalize_filter(filter_text: str | None) -> object:
    if filter_text is None or filter_text == NO_FILTER:
        return None
    try:
        return validate_filter(filter_text, stored=True).predicate
    except InvalidFieldError:  # a filter written through SQL can be any JSON object
        return filter_text


def _sql_arguments(scope: TenantScope, fields: EndpointFields) -> dict[str, object]:
    return {
        **scope.parameters,
        "origin": fields.url and url_origin(fields.url),
        "topics": None if fields.topics is None else list(fields.topics),
        "description": fields.description,
        "filter": fields.filter,
        "on_dead": fields.on_dead,
    }


def _updated_credentials(before: Credentials, fields: EndpointFields, origin: str) -> Credentials:
    origin_changes = fields.url is not None and url_origin(fields.url) != origin
    kept_headers = () if origin_changes else before.headers
    headers = kept_headers if fields.headers is None else tuple(fields.headers.items())
    return Credentials(fields.url or before.url, headers, before.secrets)
