"""Sends one signed test delivery, without a job, through the relay's own HTTP client, and explains the result."""

import json
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from relay.cooperative import run_blocking
from relay.database.connection.pool import Database
from relay.database.statements import as_jsonb
from relay.errors import ConfigError
from relay.model.delivery import Job, RequestError
from relay.model.destination import Auth, AwsIdentity, Destination, HttpxAuth, RequestTemplate, StaticAuth
from relay.operator import direct_delivery
from relay.operator.client_certificates import check_destination_certificates
from relay.operator.destinations.configured import display_url
from relay.operator.destinations.registry import unknown_destination_error
from relay.operator.ping_advice import (
    add_certificate_advice,
    describe_auth_challenge,
    explain_options_result,
    explain_result,
)
from relay.operator.trials import wrong_signature
from relay.rules.outcomes.redact import attempt_redactions, redact
from relay.rules.requests.body import UnusableBodyError, render_body
from relay.rules.requests.headers import build_headers
from relay.rules.requests.method_and_path import PING_TEMPLATE, PING_TOPIC, append_path, find_template, render_path

TOPIC = PING_TOPIC


@dataclass(frozen=True, slots=True)
class Pinged:
    """The result of a test delivery.

    `status` is None if there was no response. `error_class` and `detail` are None if the receiver accepted the
    delivery. `advice` explains the result, and `response` is the start of the response body.
    """

    destination: str
    delivered: bool
    status: int | None
    duration_s: float
    advice: str
    response: str
    error_class: str | None = None
    detail: str | None = None
    method: str = "POST"


@dataclass(frozen=True, slots=True)
class PingRequest:
    """The request of a test delivery, without credentials."""

    destination: str
    url: str
    headers: Mapping[str, str]
    body: str
    method: str = "POST"

    @property
    def text(self) -> str:
        """The request formatted as HTTP text: request line, headers and body."""
        head = [f"{self.method} {self.url}", *(f"{name}: {value}" for name, value in self.headers.items())]
        return "\n".join([*head, "", self.body])


def preview_ping(destinations: Iterable[Destination], name: str, database: str = "") -> PingRequest:
    """Returns what `ping` would send."""
    destination = _find_destination(destinations, name)
    job, template = _build_ping(destination, database, with_secrets=False)
    headers = build_headers(job, destination, int(time.time()))
    redacted = {header: redact(value.encode(), attempt_redactions(destination)).decode() for header, value in headers}
    if isinstance(destination.auth, HttpxAuth):
        # Omit the empty placeholder: the user's auth code sets this header, and a preview does not run that code.
        if redacted.get("Authorization") == "":
            del redacted["Authorization"]
    elif destination.auth is not None:
        redacted["Authorization"] = f"{_auth_scheme(destination.auth)} [withheld]"
    return PingRequest(
        name, append_path(display_url(destination), template.path), redacted, job.body.decode(), template.method
    )


async def ping(destinations: Iterable[Destination], name: str, database: str = "") -> Pinged:
    """Sends one test delivery to the destination `name`, even if it is paused.

    `database` is the name of the database from which it appears to come, if there are several. Raises ConfigError if
    the destination is not among `destinations`.
    """
    destination = _find_destination(destinations, name)
    job, template = _build_ping(destination, database)
    sent = await direct_delivery.send(destination, job, template=template)
    result, outcome, auth = sent.result, sent.outcome, destination.auth
    advice = (
        explain_options_result(result, outcome, auth)
        if template == PING_TEMPLATE
        else explain_result(result, outcome, template.method, auth)
    )
    for certificate in check_destination_certificates([destination], time.time()):
        advice = add_certificate_advice(advice, certificate, result, outcome)
    return Pinged(
        name,
        delivered=sent.delivered,
        status=sent.status,
        duration_s=sent.duration_s,
        advice=f"{describe_auth_challenge(result, attempt_redactions(destination, result))} {advice}".strip(),
        response=sent.response,
        error_class=sent.error_class,
        detail=sent.detail,
        method=template.method,
    )


async def check_signature(
    destinations: Iterable[Destination], pinged: Pinged, database: str = ""
) -> wrong_signature.SignatureCheck | None:
    """Repeats a successful signed ping with a wrong signature. Returns None if that check does not apply."""
    destination = _find_destination(destinations, pinged.destination)
    if not (pinged.delivered and wrong_signature.applies(destination)):
        return None
    job, _ = _build_ping(destination, database)
    return await wrong_signature.check(destination, job)


async def record_ping(database: Database, pinged: Pinged, *, actor: str, why: str | None) -> None:
    """Writes the test delivery to the audit log."""
    detail = {"delivered": pinged.delivered, **({"why": why} if why else {})}
    operation = {"verb": "ping", "job_id": None, "destination": pinged.destination, "detail": as_jsonb(detail)}
    await database.transact(("operation", {"actor": actor, **operation}))


def _find_destination(destinations: Iterable[Destination], name: str) -> Destination:
    by_name = {destination.name: destination for destination in destinations}
    if name not in by_name:
        raise ConfigError(unknown_destination_error(name, by_name.keys()))
    return by_name[name]


def _auth_scheme(auth: Auth) -> str:
    if isinstance(auth, StaticAuth):
        return auth.scheme
    return "AWS4-HMAC-SHA256" if isinstance(auth, AwsIdentity) else "Bearer"


def _build_ping(destination: Destination, database: str, *, with_secrets: bool = True) -> tuple[Job, RequestTemplate]:
    template = find_template(destination.requests, TOPIC)
    body = "" if template is PING_TEMPLATE else json.dumps({"type": TOPIC, "destination": destination.name})
    job = direct_delivery.synthetic_job(destination.name, TOPIC, body, database)
    rendered = render_path(template, job, database)
    if isinstance(rendered, RequestError):
        raise ConfigError(rendered.detail)
    try:
        return run_blocking(render_body(job, rendered, destination.key_suffix, with_secrets=with_secrets)), rendered
    except UnusableBodyError as error:
        raise ConfigError(f"destinations.{destination.name}.requests.{TOPIC}: {error}") from None
