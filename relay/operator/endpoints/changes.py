"""Adds, changes and deletes the endpoints of a tenant.

Each change is one transaction that calls the SQL function which applications call too, so the limits and the audit log
are the same. The function gets only the origin of the URL, and no header or secret. The credentials follow encrypted,
so they never reach PostgreSQL in clear.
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

#: As `EndpointFields.filter`, this removes the filter.
NO_FILTER = "null"


@dataclass(frozen=True, slots=True)
class EndpointFields:
    """What a tenant can set. None is the default when adding, and no change otherwise. `filter` is JSON text."""

    url: str | None = field(default=None, repr=False)
    topics: Sequence[str] | None = None
    description: str | None = None
    headers: Mapping[str, str] | None = field(default=None, repr=False)
    filter: str | None = None
    on_dead: str | None = None


@dataclass(frozen=True, slots=True)
class Added:
    """An endpoint and its signing secret. It was not `created` if an earlier one has the same idempotency key.

    That one stays as it is, and `differs` names the fields in which it is not what the request asks for. A field that
    the request omits counts with its default. The endpoint exists in spite of its `warnings`.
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
    """Adds an endpoint, with an imported `secret` or a new one. Raises InvalidFieldError."""
    check_text(secret=secret, idempotency_key=idempotency_key)
    fields = _checked(scope, fields)
    if fields.url is None:
        raise InvalidFieldError("url", "is required")
    first = sealing.new_secret() if secret is None else SigningSecret(validate_secret(secret))
    credentials = Credentials(fields.url, tuple((fields.headers or {}).items()), (first,))
    async with scope.transaction() as transaction:
        arguments = {**_arguments(scope, fields), "idempotency_key": idempotency_key}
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
    """Changes an endpoint. A URL with another origin removes the headers, unless `fields` has new ones.

    A new URL, header or state brings a failing endpoint a probe at once, and another URL or header makes the jobs
    due that wait for a retry. Both together need one test of the tenant's allowance.
    Raises NotFoundError, InvalidFieldError or UnreadableCredentialsError.
    """
    await write_change(scope, name, fields, state=state)
    return await viewing.show(scope, name, with_url=True)


async def write_change(
    scope: TenantScope, name: str, fields: EndpointFields, *, state: EndpointState | None = None
) -> bool:
    """Commits a `change`. Returns False if jobs keep waiting although it may have repaired the endpoint."""
    async with scope.transaction() as transaction:
        row = await scope.lock_endpoint(transaction, name)
        if fields.filter == row.filter and row.fault is None:
            fields = replace(fields, filter=None)
        fields = _checked(scope, fields)
        # An empty object makes the function record that the headers change.
        headers = None if fields.headers is None else as_jsonb({})
        arguments = {**_arguments(scope, fields), "name": name, "headers": headers, "state": state}
        await transaction.fetch("endpoint_change", arguments)
        repaired = counted = False
        if (fields.url, fields.headers, fields.filter) != (None, None, None):
            before = scope.credentials(row)
            credentials = _changed(before, fields, row.origin)
            filter_text = {None: row.filter, NO_FILTER: None}.get(fields.filter, fields.filter)
            # The new values have been checked above.
            judged = sealing.validate_update(
                sealing.CredentialsUpdate(name, scope.tenant, credentials, row.fault), filter_text, scope.policy, ()
            )
            await sealing.store(transaction, scope.keyring, [judged])
            repaired = sealing.may_fix_delivery(before, judged)
        if (fields.url, fields.headers) != (None, None) or state not in {None, row.state}:
            counted = await quota.charge_probe(scope, transaction, row, active=(state or row.state) == "active")
        if not repaired:
            return True
        waits_ended = await retrying.retry_after_change(scope, transaction, name, charged=counted)
    await notify_replicas(scope.database, [name])
    return waits_ended


async def pause(scope: TenantScope, name: str) -> Endpoint:
    """Keeps the endpoint's jobs, also new ones, until it is resumed."""
    return await change(scope, name, EndpointFields(), state="paused")


async def resume(scope: TenantScope, name: str) -> Endpoint:
    """Makes a paused or disabled endpoint active. Raises InvalidFieldError if the operator has disabled it."""
    return await change(scope, name, EndpointFields(), state="active")


async def delete(scope: TenantScope, name: str) -> Deleted:
    """Deletes an endpoint, whose waiting jobs a replica then discards. Raises NotFoundError."""
    if not is_endpoint_name(name):
        raise no_such_endpoint()
    async with scope.transaction() as transaction:
        [(deleted,)] = await transaction.fetch("endpoint_delete", {**scope.parameters, "name": name})
    if not deleted:
        raise no_such_endpoint()
    return Deleted(name, scope.tenant)


def _checked(scope: TenantScope, fields: EndpointFields) -> EndpointFields:
    """Returns the fields with the URL in its stored form. The SQL functions check the topics and the lengths."""
    check_text(url=fields.url, description=fields.description, filter=fields.filter, on_dead=fields.on_dead)
    check_text(topics="".join(fields.topics or ()))
    if fields.headers is not None:
        validate_headers(fields.headers, scope.policy)
    if fields.filter is not None and fields.filter != NO_FILTER:
        validate_filter(fields.filter)
    return fields if fields.url is None else replace(fields, url=validate_url(fields.url, scope.policy))


def _differences(wanted: EndpointFields, secret: str | None, endpoint: Endpoint, stored: Credentials) -> list[str]:
    """Returns the names of the fields that differ in meaning. The defaults are those of outbox.add_endpoint."""
    pairs = {
        "url": (wanted.url, stored.url),
        "topics": (set(wanted.topics or "*"), set(endpoint.topics)),
        "description": (wanted.description or "", endpoint.description),
        "headers": tuple(
            {name.lower(): value for name, value in each} for each in ((wanted.headers or {}).items(), stored.headers)
        ),
        "filter": (_meaning(wanted.filter), _meaning(endpoint.filter_text)),
        "on_dead": (wanted.on_dead or "skip", endpoint.on_dead),
        "secret": (secret or stored.secrets[0].text, stored.secrets[0].text),
    }
    return [name for name, (one, other) in pairs.items() if one != other]


def _meaning(filter_text: str | None) -> object:
    if filter_text is None or filter_text == NO_FILTER:
        return None
    try:
        return validate_filter(filter_text, stored=True).predicate
    except InvalidFieldError:  # SQL stores any JSON object
        return filter_text


def _arguments(scope: TenantScope, fields: EndpointFields) -> dict[str, object]:
    return {
        **scope.parameters,
        "origin": fields.url and url_origin(fields.url),
        "topics": None if fields.topics is None else list(fields.topics),
        "description": fields.description,
        "filter": fields.filter,
        "on_dead": fields.on_dead,
    }


def _changed(before: Credentials, fields: EndpointFields, origin: str) -> Credentials:
    moves = fields.url is not None and url_origin(fields.url) != origin
    kept = () if moves else before.headers
    headers = kept if fields.headers is None else tuple(fields.headers.items())
    return Credentials(fields.url or before.url, headers, before.secrets)
