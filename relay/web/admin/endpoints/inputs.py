"""Input models for the endpoints API.

The models check only types. Values are validated by the operations, which the portal shares.
"""

from datetime import datetime, timedelta
from typing import Annotated, Any
from urllib.parse import unquote

from pydantic import AfterValidator, BeforeValidator, Field, InstanceOf, WithJsonSchema

from relay.errors import InvalidFieldError
from relay.operator.endpoints import administration, history
from relay.operator.endpoints.changes import EndpointFields
from relay.text.json_text import write_json
from relay.text.times import parse_time
from relay.web.admin import inputs
from relay.web.admin.inputs import DIGITS, TOPIC, By, DryRun, Input, Omissible, Why, choices, schema_doc


def parse_time_field(name: str, text: str) -> datetime | timedelta:
    """Parses the timestamp or relative age in the field `name`, which is `since` or `until`."""
    try:
        return parse_time(text, end=name == "until")
    except (ValueError, OverflowError) as error:
        raise InvalidFieldError(name, str(error)) from None


def _percent_decode(segment: str) -> str:
    try:
        return unquote(segment, errors="strict")
    except UnicodeDecodeError:
        raise ValueError("expected percent-encoded UTF-8") from None


def _validate_printable(name: str) -> str:
    if not name.strip().isprintable():
        raise ValueError("expected at most 80 characters, without control characters")
    return name


# Tenant paths reach the router still percent-encoded (see `public_path.py`), so their parameters are decoded here.
_DECODED = BeforeValidator(_percent_decode)
_NAME = schema_doc(pattern=r"^ep\.[0-9a-f]{20}$")
_By = Annotated[By, AfterValidator(_validate_printable)]
_Limit = Annotated[int, Field(ge=1, le=history.MAX_PAGE_SIZE), DIGITS]
_Pattern = Annotated[str, schema_doc(examples=["*"])]
_Url = Annotated[str, schema_doc(maxLength=2048, examples=["https://acme.example/hooks"])]
_Secret = Annotated[Omissible[str], schema_doc("A signing secret to import. By default the relay makes one.")]
_NextCursor = Annotated[str | None, schema_doc("`cursor` of the previous response.")]


class TenantParams(Input):
    tenant: Annotated[str, _DECODED, schema_doc(minLength=1, maxLength=255)]
    """1 to 255 bytes of UTF-8, percent-encoded. A slash is `%2F`."""


class EndpointParams(TenantParams):
    name: Annotated[str, _DECODED, _NAME]


class JobParams(TenantParams):
    id: Annotated[int, DIGITS, _DECODED, schema_doc(minimum=1)]


class NameParams(Input):
    name: Annotated[str, _NAME]


class JobListParams(TenantParams, inputs.FilterParams):
    endpoint: Omissible[str] = None
    topic: Annotated[Omissible[str], TOPIC] = None
    entity: Omissible[str] = None
    status: Annotated[Omissible[str], choices(history.STATUSES)] = None
    key: Omissible[str] = None
    """An idempotency key."""
    since: inputs.Since = ""
    until: inputs.Until = ""
    limit: _Limit = 50
    cursor: inputs.Cursor = ""
    entity_key: inputs.EntityKey = ""
    idempotency_key: inputs.IdempotencyKey = ""


class SearchParams(Input):
    search: str = ""
    """Part of the tenant, origin, name or description."""
    state: Annotated[Omissible[str], choices(administration.CONDITIONS)] = None
    """`failing` finds every endpoint whose last attempt has failed, whatever its state is."""
    limit: _Limit = 50
    cursor: inputs.Cursor = ""


class AuditBody(Input):
    why: Why = ""
    by: _By = ""


class UpdateBody(AuditBody):
    url: Omissible[_Url] = None
    topics: Annotated[Omissible[list[_Pattern]], schema_doc(minItems=1, maxItems=100)] = None
    """Topics of the catalogue, or patterns such as `order.*`. A new endpoint has `*` by default."""
    description: Annotated[Omissible[str], schema_doc(maxLength=1024)] = None
    headers: Annotated[Omissible[dict[str, str]], schema_doc(maxProperties=20)] = None
    """Sent with each request. They replace all earlier ones, and their values are never shown."""
    # Validating as `dict` would copy the object and drop duplicate JSON keys, which the filter parser must see in order
    # to reject them.
    filter: Annotated[InstanceOf[dict[str, Any]] | None, WithJsonSchema({"type": ["object", "null"]})] = None
    """Only payloads that pass it are sent, such as `{"path": "$.total", "gte": 100}`. Null removes it."""
    on_dead: Annotated[Omissible[str], schema_doc(enum=["skip", "block"])] = None
    """Whether a dead job blocks the later jobs of its entity. A new endpoint has `skip` by default."""

    def to_fields(self) -> EndpointFields:
        """Converts the body to `EndpointFields`. Omitted fields are None."""
        try:
            filter_json = write_json(self.filter) if "filter" in self.model_fields_set else None
        except RecursionError:
            raise InvalidFieldError("filter", "is nested too deeply") from None
        return EndpointFields(self.url, self.topics, self.description, self.headers, filter_json, self.on_dead)


class EditBody(UpdateBody):
    force: bool = False
    """Save the filter even if it discards waiting jobs. Otherwise, such a change returns 409."""


class AddBody(UpdateBody):
    url: _Url
    secret: _Secret = None
    idempotency_key: Annotated[Omissible[str], schema_doc(minLength=1, maxLength=255)] = None
    """If an endpoint of the tenant has this key, it is returned unchanged, `created` is false, and `differs` names the
    fields in which it is not what this request asks for."""


class RotateBody(AuditBody):
    secret: _Secret = None
    overlap_s: Annotated[Omissible[int | float], WithJsonSchema({"type": "number", "minimum": 0})] = None
    """How long the earlier secrets sign too; by default and at most `endpoints.rotation_overlap_s`."""


class SendTestBody(AuditBody):
    topic: Omissible[str] = None
    """By default the first topic to which the endpoint subscribes."""


class ResendBody(AuditBody):
    since: Annotated[str, schema_doc(examples=["2h"])]
    """Died since, or with `delivered`, inserted or first delivered since: ISO 8601, or an age such as 30m, 2h, 7d."""
    cursor: _NextCursor = None
    delivered: bool = False
    """Resend delivered jobs instead of dead jobs."""
    until: str | None = None
    """Inserted or first delivered until, in the same formats. A date includes its day. Requires `delivered`."""
    topic: str | None = None
    """A topic, or a pattern such as `order.*`. Requires `delivered`."""
    dry_run: bool = False
    """Only count the jobs of the whole range, and return its warnings. Requires `delivered`."""
    force: bool = False
    """Also resend jobs that may arrive after a newer job of their entity. Otherwise they are `skipped`."""
    filtered: bool = False
    """Instead of dead jobs, resend the jobs that a filter has discarded since then, if they pass the current filter."""
    with_later: bool = False
    """Also resend later jobs of the same entities that are outside `until` or `topic`. Requires `delivered`."""


class ResendJobBody(AuditBody):
    force: bool = False
    """Resend the job even if it may arrive after a newer job of its entity. Otherwise, the status is 409."""
    with_later: bool = False
    """Also resend the later delivered jobs of a delivered job's entity."""


class StopResendBody(AuditBody):
    cursor: _NextCursor = None
    dry_run: DryRun = False
    force: bool = False
    """Also stop the entities that have begun, even if old data arrives last."""


class LinkBody(Input):
    read_only: bool = False
    """The session changes nothing and sees no secret."""
    by: Annotated[_By, schema_doc("Who uses the session, for the audit log.", maxLength=80)] = ""
    label: Annotated[str, schema_doc(maxLength=80)] = ""
    """The tenant's name, which every page shows."""
    return_url: Omissible[str] = None
    """Replaces `portal.return_url` for this session."""
    theme: Annotated[str, schema_doc(enum=["auto", "light", "dark"])] = "auto"
    """`auto` follows the browser."""
    hide_header: bool = False
    """Hides the logo, the name, the label and the link back."""


class EraseBody(AuditBody):
    cursor: _NextCursor = None
    dry_run: DryRun = False
