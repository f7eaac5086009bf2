"""A destination's configuration in this process, in a form that is safe to display: without credentials."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Literal

from relay.model import destination as model
from relay.model.destination import Destination, Method, OnDead, RetryPolicy
from relay.operator.status.snapshot import DestinationStatus


@dataclass(frozen=True, slots=True)
class RequestBranch:
    """The request template for jobs whose topic matches `topic`.

    `path` is appended to the destination's URL, and includes the query parameters. The statuses in `also_delivered`
    count as success, like 2xx. `body` is the JSON template with its placeholders and without secrets. It is empty if no
    body is sent, and None if the payload is sent unchanged. If `content_type` is None, the job's own content type is
    used.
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
    """An entry of the `requests` setting: a RequestBranch with an optional condition.

    `when` is a filter as JSON text. If a payload does not match the filter, `otherwise` is sent instead.
    """

    when: str | None = None
    otherwise: RequestBranch | None = None


@dataclass(frozen=True, slots=True)
class Configured:
    """A destination's URL, limits, retry policy and rules. A limit of None means unlimited.

    The URL is shown without its query string, or as only its host if the URL is a secret. Limits whose names end in
    `_total` apply to all replicas together, and the other limits apply per replica. `filter` and `success_when` are
    JSON text. The first entry of `requests` that matches a job's topic applies. `early_off_by` lists the `retry`
    settings that disable early tries.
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
    """A destination's status and configuration. `configured` is None if this process does not configure it."""

    status: DestinationStatus
    configured: Configured | None


def describe_config(destination: Destination) -> Configured:
    """Returns the parts of a destination's configuration that are safe to display."""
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
        list(map(_describe_template, destination.requests)),
        list(destination.early_off_by),
        sorted(destination.statuses.success),
        sorted(destination.statuses.rate_limit),
        destination.success_when.text if destination.success_when else None,
        destination.store_responses,
    )


def _describe_template(template: model.RequestTemplate) -> RequestForm:
    return RequestForm(
        **asdict(_describe_branch(template)),
        when=template.when.text if template.when else None,
        otherwise=_describe_branch(template.otherwise) if template.otherwise else None,
    )


def _describe_branch(template: model.RequestTemplate) -> RequestBranch:
    body = template.body.text if template.body else None
    success_when = template.success_when.text if template.success_when else None
    return RequestBranch(
        template.topic,
        template.method,
        template.path,
        template.also_delivered,
        body,
        template.content_type,
        success_when,
    )


def display_url(destination: Destination) -> str:
    """Returns the URL without its query string, which may contain a credential. A secret URL is cut after the host."""
    scheme, _, rest = destination.url.partition("://")
    host, _, target = rest.partition("/")
    if f"/{target}" in destination.redactions:
        return f"{scheme}://{host.partition('?')[0]}/…"
    shown, has_query, _ = destination.url.partition("?")
    return f"{shown}?…" if has_query else shown
