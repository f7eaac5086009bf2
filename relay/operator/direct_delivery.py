"""The test delivery of `relay ping` and of an endpoint's test: one signed request, sent directly and not stored."""

import time
import uuid
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from relay.endpoints.outcome import redact_address
from relay.http.sender import Sender
from relay.model.delivery import Delivered, ErrorClass, Job, Outcome, RequestResult, Response
from relay.model.destination import Destination, RequestTemplate
from relay.rules.outcomes.classify import classify, classify_body_error
from relay.rules.outcomes.redact import attempt_redactions
from relay.rules.outcomes.response_body import sanitize_body
from relay.rules.outcomes.success_when import check_body
from relay.rules.requests.headers import build_headers
from relay.rules.requests.method_and_path import DEFAULT_TEMPLATE, PING_TEMPLATE, append_path


@dataclass(frozen=True, slots=True)
class DirectDeliveryResult:
    """A test delivery that has ended.

    `response` is the start of the answer's body without credentials, which `headers` and `result` may contain.
    """

    headers: list[tuple[str, str]] = field(repr=False)
    result: RequestResult = field(repr=False)
    outcome: Outcome
    duration_s: float
    response: str

    @property
    def delivered(self) -> bool:
        """Whether the receiver has accepted it."""
        return isinstance(self.outcome, Delivered)

    @property
    def status(self) -> int | None:
        """The status of the answer, if there is one."""
        return self.result.status if isinstance(self.result, Response) else None

    @property
    def error_class(self) -> str | None:
        """The class of the error; None if it was delivered."""
        if self.delivered:
            return None
        return (ErrorClass.STATUS if isinstance(self.result, Response) else self.result.error_class).value

    @property
    def detail(self) -> str | None:
        """The detail of the error; None if it was delivered."""
        return None if isinstance(self.outcome, Delivered) else self.outcome.detail


def synthetic_job(destination: str, topic: str, json_text: str, database: str = "") -> Job:
    """Returns the first attempt of a job that has no row, with a new idempotency key, as if from `database`."""
    return Job(
        id=0,
        destination=destination,
        topic=topic,
        entity_key=None,
        idempotency_key=str(uuid.uuid4()),
        content_type="application/json",
        body=json_text.encode(),
        headers={},
        attempts=1,
        claims=1,
        database_name=database,
    )


async def send(
    destination: Destination,
    job: Job,
    extra_headers: Sequence[tuple[str, str]] = (),
    form: RequestTemplate = DEFAULT_TEMPLATE,
    via: Sender | None = None,
) -> DirectDeliveryResult:
    """Sends the job as a replica would, on a connection of its own. An endpoint needs a new sender of its kind."""
    async with via or Sender() as sender:
        if destination.url.startswith("https:"):
            await sender.preload_tls_context(destination.tls)
        now_epoch_s, started_s = time.time(), time.monotonic()
        sent_headers = [*build_headers(job, destination, int(now_epoch_s)), *extra_headers]
        result = await sender.send(destination, sent_headers, job.body, form=form)
        duration_s = time.monotonic() - started_s
    if destination.endpoint_context is not None:
        result = redact_address(result)
    withheld = list(attempt_redactions(destination, result))
    url = append_path(destination.url, form.path)
    # `success_statuses` says how the receiver answers a job, and not how it answers OPTIONS.
    statuses = replace(destination.statuses, success=frozenset()) if form == PING_TEMPLATE else destination.statuses
    permanent = destination.permanent_statuses
    outcome = classify(result, permanent, now_epoch_s, withheld, url, form.also_delivered, statuses)
    if (
        isinstance(result, Response)
        and isinstance(outcome, Delivered)
        and (fault := check_body(result, destination, form))
    ):
        outcome = classify_body_error(result.status, fault)
    response = sanitize_body(result, withheld) if isinstance(result, Response) else b""
    return DirectDeliveryResult(sent_headers, result, outcome, duration_s, response.decode(errors="replace"))
