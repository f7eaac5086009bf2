"""How this process is configured to send to a destination, without credentials."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Literal

from relay.model import destination as model
from relay.model.destination import Destination, Method, OnDead, RetryPolicy
from relay.operator.status.snapshot import DestinationStatus


@dataclass(frozen=True, slots=True)
class RequestBranch:
    """A request for the jobs whose topic matches `topic`. Its `path` includes the query parameters.

    `path` follows that of the destination's URL. The statuses `also_delivered` count like 2xx. `body` is JSON text with
    its fields and without secrets; it is empty if none is sent, and None if the payload is. Without `content_type`, the
    job's own is sent.
    """

    topic: str
    method: Method | Literal["OPTIONS"]
    path: str
    also_delivered: tuple[int, ...]
    body: str | None
    content_type: str | None
    success_when: str | None = None


@dataclass(frozen=True, slots=True)
class RequestForm(RequestBranch):
    """An entry of the setting `requests`, with the same fields as a RequestBranch.

    `when` is a filter as JSON text. If a payload does not match it, `otherwise` is sent instead.
    """

    when: str | None = None
    otherwise: RequestBranch | None = None


@dataclass(frozen=True, slots=True)
class Configured:
    """The URL, the limits, the retry policy and the rules of a destination. A limit of None is no limit.

    The URL is shown without its query, and only its host if it is a secret. The limits whose name ends in `_total`
    apply to all replicas together, the others to each. `filter` and `success_when` are JSON text. The first of
    `requests` that matches a job's topic applies. `early_off_by` has the keys of `retry` that turn early tries off.
    """

    url: str
    deadline_s: float
    max_in_flight: int
    max_in_flight_total: int | None
    rate_per_s: float | None
    rate_per_s_total: float | None
    retry: RetryPolicy
    permanent_statuses: Sequence[int]
    on_dead: OnDead
    max_age_s: float | None
    latest_only: Sequence[str]
    filter: str | None
    requests: Sequence[RequestForm]
    early_off_by: Sequence[str]
    success_statuses: Sequence[int] = ()
    rate_limit_statuses: Sequence[int] = ()
    success_when: str | None = None
    store_responses: bool = False


@dataclass(frozen=True, slots=True)
class DestinationView:
    """A destination, and how this process is configured to send to it; None if it is not."""

    status: DestinationStatus
    configured: Configured | None


def describe_config(destination: Destination) -> Configured:
    """Returns what may be shown of a destination's configuration."""
    return Configured(
        display_url(destination),
        destination.deadline_s,
        destination.max_in_flight,
        destination.max_in_flight_total,
        destination.rate_per_s,
        destination.rate_per_s_total,
        destination.retry,
        sorted(destination.permanent_statuses),
        destination.on_dead,
        destination.max_age_s,
        list(destination.latest_only),
        destination.filter.text if destination.filter else None,
        list(map(_shown_form, destination.requests)),
        list(destination.early_off_by),
        sorted(destination.statuses.success),
        sorted(destination.statuses.rate_limit),
        destination.success_when.text if destination.success_when else None,
        destination.store_responses,
    )


def _shown_form(form: model.RequestTemplate) -> RequestForm:
    return RequestForm(
        **asdict(_shown_branch(form)),
        when=form.when.text if form.when else None,
        otherwise=_shown_branch(form.otherwise) if form.otherwise else None,
    )


def _shown_branch(form: model.RequestTemplate) -> RequestBranch:
    body = form.body.text if form.body else None
    check = form.success_when.text if form.success_when else None
    return RequestBranch(form.topic, form.method, form.path, form.also_delivered, body, form.content_type, check)


def display_url(destination: Destination) -> str:
    """Returns the URL without its query, which may have a credential; of a URL that is a secret, only the host."""
    scheme, _, rest = destination.url.partition("://")
    host, _, target = rest.partition("/")
    if f"/{target}" in destination.redactions:
        return f"{scheme}://{host.partition('?')[0]}/…"
    shown, has_query, _ = destination.url.partition("?")
    return f"{shown}?…" if has_query else shown
