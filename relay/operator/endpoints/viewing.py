"""Lists and shows the endpoints of a tenant."""

import contextlib
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from typing import Any, Literal, TypeVar

from relay.endpoints import explanation as endpoint_explanation
from relay.endpoints import sealing
from relay.endpoints.rows import EndpointRow, fetch_endpoint_rows
from relay.endpoints.scope import TenantScope, is_endpoint_name, no_such_endpoint
from relay.endpoints.validation import format_filter, validate_filter
from relay.errors import InvalidFieldError, UnreadableCredentialsError
from relay.model.destination import Learned
from relay.model.endpoints import Credentials, EndpointState
from relay.text.json_text import read_json

#: The counts of an endpoint's jobs stop here.
COUNT_CAP = 1_000


@dataclass(frozen=True, slots=True)
class Endpoint:
    """An endpoint, and in `why` one sentence on what its deliveries wait for.

    `url` and `header_names` are null if they are withheld or cannot be decrypted; `origin` is no secret. No jobs were
    copied for it between `missed_from` and `missed_until`. `waiting` and `dead` count jobs up to 1,000. `blocking_job`
    is the first dead job that blocks its entity. `filter` is null if the stored one is invalid. `filter_text` has it
    as JSON text in either case, for clients whose parser rounds numbers. If the relay has disabled it, it still gets
    new jobs until `collects_until`. While it `sifts`, some of its jobs fail, but it still gets those that were not
    tried yet, unless a large number of jobs fail together. While it is at its capacity, `learned` is the limit that
    each replica keeps to. `retried_topics` are the topics of its next retries, the most frequent first.
    """

    name: str
    tenant: str
    origin: str
    url: str | None = field(repr=False)
    header_names: list[str] | None
    description: str
    topics: list[str]
    filter: dict[str, Any] | None
    filter_text: str | None
    on_dead: Literal["block", "skip"]
    idempotency_key: str | None
    created_at: datetime
    state: EndpointState
    state_since: datetime
    state_by: Literal["tenant", "operator", "relay"]
    state_why: str | None
    fault: str | None
    failing_since: datetime | None
    failing_why: str | None
    missed_from: datetime | None
    missed_until: datetime | None
    waiting: int
    dead: int
    blocking_job: int | None
    next_try_at: datetime | None
    collects_until: datetime | None
    why: str
    sifts: bool
    learned: Learned | None
    retried_topics: list[str]


_Shown = TypeVar("_Shown", bound=Endpoint)


async def list_endpoints(scope: TenantScope, *, with_url: bool) -> list[Endpoint]:
    """Returns the endpoints of the tenant, oldest first. Without `with_url` they contain no credential."""
    return await _read(scope, None, with_url=with_url)


async def show(scope: TenantScope, name: str, *, with_url: bool) -> Endpoint:
    """Returns one endpoint. Raises NotFoundError."""
    found = await _read(scope, name, with_url=with_url) if is_endpoint_name(name) else []
    if not found:
        raise no_such_endpoint()
    return found[0]


def redact(endpoint: _Shown) -> _Shown:
    """Returns the endpoint without its URL and the names of its headers."""
    return replace(endpoint, url=None, header_names=None)


async def _read(scope: TenantScope, name: str | None, *, with_url: bool) -> list[Endpoint]:
    read = partial(fetch_endpoint_rows, scope.database, scope.tenant, name, cap=COUNT_CAP, needs_credentials=with_url)
    rows = await read()
    if with_url and (unsealed := [row.public.name for row in rows if not row.condition.sealed]):
        async with scope.transaction() as transaction:
            await sealing.seal(transaction, scope.keyring, scope.policy, unsealed)
        rows = await read()
    return [_endpoint(scope, row, with_url=with_url) for row in rows]


def _filter(text: str | None) -> object:
    """Returns a filter if it is valid. SQL stores any JSON object, also one that Python cannot read."""
    if text is None:
        return None
    try:
        validate_filter(text, stored=True)
    except InvalidFieldError:
        return None
    return read_json(text, keep_duplicates=False)


def _endpoint(scope: TenantScope, found: EndpointRow, *, with_url: bool) -> Endpoint:
    row, private, condition = found.public, found.private, found.condition
    why = endpoint_explanation.explain_wait(condition)
    credentials: Credentials | None = None
    # Support staff have no keys, and so cannot tell which ones the replicas have.
    if scope.policy.keys and row.key_id is not None and row.key_id not in scope.keyring.ids:
        why = (
            "the endpoint's encryption key is missing from the relay's configuration, so its jobs wait; the "
            "operator can run `relay check` for advice"
        )
    elif with_url and private and private.sealed and private.ciphertext is not None:
        with contextlib.suppress(UnreadableCredentialsError):
            credentials = scope.keyring.open(row.name, row.tenant, private.key_id, private.ciphertext)
    return row.into(
        Endpoint,
        url=credentials and credentials.url,
        header_names=credentials and [header for header, _ in credentials.headers],
        filter=_filter(row.filter),
        filter_text=format_filter(row.filter) or None,
        next_try_at=endpoint_explanation.next_try_at(condition),
        why=why,
        learned=condition.learned if endpoint_explanation.is_at_capacity(condition) else None,
    )
