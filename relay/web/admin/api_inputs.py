"""Input models for the routes in api.py. Filter values are parsed in `params.py`, which the dashboard shares."""

from typing import Annotated, Any

from pydantic import Field, model_validator
from starlette.exceptions import HTTPException

from relay.model.discard import ALL_REASONS
from relay.operator.jobs.search.query import DUE_FILTERS, SORTS, STATUS_FILTERS
from relay.operator.status.traffic import PERIODS
from relay.web.admin import inputs
from relay.web.admin.inputs import DIGITS, TOPIC, By, DryRun, Input, Omissible, PositiveBigint, Text, Why, choices
from relay.web.admin.service import MAX_BULK_JOBS

_Limit = Annotated[int, Field(ge=1, le=100), DIGITS]
_Ids = Annotated[list[PositiveBigint], Field(min_length=1, max_length=MAX_BULK_JOBS)]


class DestinationParams(Input):
    destination: str = ""
    """Only for this destination."""


class TrafficParams(DestinationParams):
    period: Annotated[str, choices(PERIODS)] = "1h"
    """The last hour by minutes, or 24 hours or 7 days by hours."""


class _Filters(inputs.FilterParams):
    destination: str = ""
    """Only for this destination or endpoint. `ep.*` means all endpoints."""
    tenant: str = ""
    """Only jobs of this tenant."""
    topic: Annotated[str, TOPIC] = ""
    entity: str = ""
    since: str = ""
    """Died since: ISO 8601, or an age such as 30m, 2h, 7d."""
    until: str = ""
    """Died until, in the same formats. A date includes its day."""
    error: str = ""
    """Part of the last error, in upper or lower case."""
    exact_error: str = ""
    """The whole last error, as a group has it."""


class DeadGroupParams(_Filters):
    limit: _Limit = 50
    entity_key: inputs.EntityKey = ""


class DeadLetterParams(_Filters):
    limit: _Limit = 50
    after: str = ""
    """`after` of the previous page."""
    entity_key: inputs.EntityKey = ""


class _Status(Input):
    status: Annotated[str, choices(STATUS_FILTERS)] = ""
    """`waiting` means pending or blocked."""


# Pydantic lists the fields of the last base class first. Keep the base order: generated clients take their arguments in
# field order.
class JobListParams(_Filters, _Status):
    since: inputs.Since = ""
    until: inputs.Until = ""
    key: str = ""
    """An idempotency key. It is searched first among the newest 2,000 jobs, and all jobs that are neither done nor
    discarded; `complete` is false if there are more. The cursor then leads through the older finished jobs, the newest
    first."""
    payload: str = ""
    """A JSON path of PostgreSQL whose first result in the payload is neither false nor null, such as `$.customer.id ==
    42`. Needs `since`. One request examines at most 1,000 payloads. `unsearched` in the response counts the jobs
    that could not be searched."""
    discard_reason: Annotated[str, choices(ALL_REASONS)] = ""
    """Only jobs that were discarded for this reason."""
    due: Annotated[str, choices(DUE_FILTERS)] = ""
    """Only pending jobs whose time has come (`now`) or has not (`later`). The latter wait for a retry (`retrying`) or
    for their `run_at` (`scheduled`). Those that have `failed` wait for a retry, whether or not its time has come.
    `untried` jobs are due for their first attempt."""
    sort: Annotated[str, choices(SORTS)] = ""
    """By id instead, or by `Relay-Sequence` with `entity`."""
    limit: _Limit = 50
    cursor: inputs.Cursor = ""
    entity_key: inputs.EntityKey = ""
    idempotency_key: inputs.IdempotencyKey = ""


class BulkBody(Input):
    """The request body of a bulk action."""

    ids: Omissible[_Ids] = None
    destination: Text = ""
    dry_run: DryRun = False
    why: Why = ""
    by: By = ""

    @model_validator(mode="before")
    @classmethod
    def _validate_selection(cls, data: dict[str, Any]) -> dict[str, Any]:
        if ("ids" in data) == bool(data.get("destination")):
            raise HTTPException(400, "expected either ids or a destination")
        # Silently ignoring these filters would change jobs that the client meant to exclude.
        if filters := sorted(name for name in ("topic", "entity", "since", "until", "limit") if data.get(name)):
            raise HTTPException(
                400, f"{', '.join(filters)}: not a field of this route; list the jobs, and pass their ids"
            )
        return data


class RedriveBody(BulkBody):
    force: bool = False
    """Also redrive jobs that later jobs of their entity may have overtaken. They are sent with `Relay-Redrive:
    true`."""
    delivered: bool = False
    """Also redrive delivered jobs among `ids`. They are sent with `Relay-Redrive: true`."""
    with_later: bool = False
    """After a delivered job, also resend its entity's later jobs. A job that has any needs this field or `force`."""


class RetryBody(BulkBody):
    reset_attempts: bool = False
    """Also give them a new budget of attempts."""


class EraseBody(BulkBody):
    ids: _Ids
    discard: bool = False
    """Also discard and erase jobs that are not delivered."""


class RouteBody(Input):
    rejected_fields = (*inputs.SELECTION_FIELDS, "destination")

    topic: Annotated[Text, TOPIC] = ""
    dry_run: DryRun = False
    why: Why = ""
    by: By = ""
    force: bool = False
    """Also route jobs that may arrive after a newer job of their entity. Otherwise they are `skipped`."""
