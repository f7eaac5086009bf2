"""Sends a test event to an endpoint at once, without a job."""

import json
from dataclasses import dataclass

from relay.database.connection.pool import Transaction
from relay.endpoints.destination import to_destination
from relay.endpoints.scope import TenantScope
from relay.errors import InvalidFieldError, RelayError
from relay.http.endpoints.proxied_sender import create_endpoint_sender
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.model.endpoints import StoredEndpoint, url_origin
from relay.operator import direct_delivery
from relay.operator.endpoints import quota
from relay.rules.matching.topics import matching_patterns


@dataclass(frozen=True, slots=True)
class Trial:
    """The result of a test event.

    `status` is null without an answer, and `error` if the endpoint accepted the event. `response` has at most the first
    4 KiB of the answer's body, without the endpoint's credentials. `request_headers` has the headers as they were sent,
    but `[withheld]` for the value of each of the endpoint's own.
    """

    endpoint: str
    topic: str
    idempotency_key: str
    delivered: bool
    status: int | None
    duration_s: float
    error: str | None
    response: str
    request_headers: dict[str, str]


async def send_test(scope: TenantScope, name: str, topic: str | None = None) -> Trial:
    """Sends the catalogue's example of `topic`, by default of the first topic to which the endpoint subscribes.

    The request has the header `Relay-Test: true`. It is sent even if the endpoint is paused or disabled, unless the
    operator has disabled it. Raises NotFoundError, InvalidFieldError, QuotaExceededError, ProxyDownError or RelayError.
    """
    async with scope.transaction() as transaction:
        row = await scope.lock_endpoint(transaction, name)
        if row.state == "disabled" and row.state_by == "operator":
            raise RelayError("the operator has disabled this endpoint, so it cannot receive a test event")
        if row.fault:
            raise RelayError(f"the endpoint cannot receive requests until this error is fixed: {row.fault}")
        job = await _job(transaction, name, topic, row.topics)
        endpoint = row.into(StoredEndpoint)
        destination = to_destination(endpoint, scope.credentials(row), None, scope.policy, row.now_epoch_s)
        await quota.consume(scope, transaction, "test")
        await scope.audit(transaction, "endpoint test", name, topic=job.topic)
    sent = await direct_delivery.send(
        destination, job, [("Relay-Test", "true")], via=create_endpoint_sender(scope.policy)
    )
    return Trial(
        destination.name,
        job.topic,
        job.idempotency_key,
        delivered=sent.delivered,
        status=sent.status,
        duration_s=sent.duration_s,
        error=None if sent.delivered else f"{sent.error_class}: {sent.detail}",
        response=sent.response,
        request_headers=_shown(destination, sent.headers, job.body),
    )


async def _job(transaction: Transaction, name: str, topic: str | None, subscribed: list[str]) -> Job:
    examples = {row.name: row.example for row in await transaction.fetch("catalogue", {})}
    if topic is None:
        topic = next((each for each in examples if set(matching_patterns(each)) & set(subscribed)), "")
    if topic not in examples:
        raise InvalidFieldError("topic", "expected a topic from the catalog")
    return direct_delivery.synthetic_job(name, topic, examples[topic] or json.dumps({"type": topic}))


def _shown(destination: Destination, sent: list[tuple[str, str]], body: bytes) -> dict[str, str]:
    """Adds the two headers that the sender writes. Any header of the tenant may be a credential, however short."""
    own = {name: "[withheld]" for name, _ in destination.headers}
    host = url_origin(destination.url).partition("://")[2]
    return {"Host": host, **dict(sent), **own, "Content-Length": str(len(body))}
