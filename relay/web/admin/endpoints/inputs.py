"""The parameters and bodies of the API for endpoints. They check types; the rules on values are the portal's too."""

from datetime import datetime, timedelta
from typing import Annotated, Any
from urllib.parse import unquote

from pydantic import AfterValidator, BeforeValidator, Field, InstanceOf, WithJsonSchema

from relay.errors import InvalidFieldError
from relay.operator.endpoints import history, oversight
from relay.operator.endpoints.changes import Fields
from relay.text.json_text import write_json
from relay.text.times import parse_time
from relay.web.admin.inputs import (
    DIGITS,
    INSERTED_SINCE,
    INSERTED_UNTIL,
    TOPIC,
    By,
    Cursor,
    DryRun,
    Input,
    Omissible,
    Why,
    choices,
    documented,
)


def time(name: str, text: str) -> datetime | timedelta:
    """Returns the time or the age in the field `since` or `until`."""
    try:
        return parse_time(text, end=name == "until")
    except (ValueError, OverflowError) as error:
        raise InvalidFieldError(name, str(error)) from None


def _decoded(segment: str) -> str:
    try:
        return unquote(segment, errors="strict")
    except UnicodeDecodeError:
        raise ValueError("expected percent-encoded UTF-8") from None


def _printable(name: str) -> str:
    if not name.strip().isprintable():
        raise ValueError("expected at most 80 characters, without control characters")
    return name


# A path that names a tenant is still percent-encoded.
_DECODED = BeforeValidator(_decoded)
_NAME = documented(pattern=r"^ep\.[0-9a-f]{20}$")
_By = Annotated[By, AfterValidator(_printable)]
_Limit = Annotated[int, Field(ge=1, le=history.MOST), DIGITS]
_Url = Annotated[str, documented(maxLength=2048, examples=["https://acme.example/hooks"])]
_Secret = Annotated[Omissible[str], documented("A signing secret to import. By default the relay makes one.")]
_Next = Annotated[str | None, documented("`cursor` of the previous response.")]


class OfTenant(Input):
    tenant: Annotated[
        str,
        _DECODED,
        documented("1 to 255 bytes of UTF-8, percent-encoded. A slash is `%2F`.", minLength=1, maxLength=255),
    ]


class OfEndpoint(OfTenant):
    name: Annotated[str, _DECODED, _NAME]


class OfJob(OfTenant):
    id: Annotated[int, DIGITS, _DECODED, documented(minimum=1)]


class ByName(Input):
    name: Annotated[str, _NAME]


class Jobs(OfTenant):
    endpoint: Omissible[str] = None
    topic: Annotated[Omissible[str], TOPIC] = None
    entity: Omissible[str] = None
    status: Annotated[Omissible[str], choices(history.STATUSES)] = None
    key: Annotated[Omissible[str], documented("An idempotency key.")] = None
    since: Annotated[str, INSERTED_SINCE] = ""
    until: Annotated[str, INSERTED_UNTIL] = ""
    limit: _Limit = 50
    cursor: Cursor = ""


class Search(Input):
    search: Annotated[str, documented("Part of the tenant, origin or name.")] = ""
    state: Annotated[
        Omissible[str],
        choices(oversight.CONDITIONS),
        documented("`failing` finds every endpoint whose last attempt has failed, whatever its state is."),
    ] = None
    limit: _Limit = 50
    cursor: Cursor = ""


class Audit(Input):
    why: Why = ""
    by: _By = ""


class Change(Audit):
    url: Omissible[_Url] = None
    topics: Annotated[
        Omissible[list[Annotated[str, documented(examples=["*"])]]],
        documented(
            "Topics of the catalogue, or patterns such as `order.*`. A new endpoint has `*` by default.",
            minItems=1,
            maxItems=100,
        ),
    ] = None
    description: Annotated[Omissible[str], documented(maxLength=1024)] = None
    headers: Annotated[
        Omissible[dict[str, str]],
        documented(
            "Sent with each request. They replace all earlier ones, and their values are never shown.", maxProperties=20
        ),
    ] = None
    # Validation as a dict would make a copy without the repeated keys, which the syntax of filters must see to refuse.
    filter: Annotated[
        InstanceOf[dict[str, Any]] | None,
        WithJsonSchema({"type": ["object", "null"]}),
        documented('Only payloads that pass it are sent, such as `{"path": "$.total", "gte": 100}`. Null removes it.'),
    ] = None
    on_dead: Annotated[
        Omissible[str],
        documented(
            "Whether a dead job blocks the later jobs of its entity. A new endpoint has `skip` by default.",
            enum=["skip", "block"],
        ),
    ] = None

    def settings(self) -> Fields:
        """Returns what the body sets."""
        try:
            written = write_json(self.filter) if "filter" in self.model_fields_set else None
        except RecursionError:
            raise InvalidFieldError("filter", "is nested too deeply") from None
        return Fields(self.url, self.topics, self.description, self.headers, written, self.on_dead)


class Add(Change):
    url: _Url
    secret: _Secret = None
    idempotency_key: Annotated[
        Omissible[str],
        documented(
            "If an endpoint of the tenant has this key, it is returned unchanged, `created` is false, and `differs` "
            "names the fields in which it is not what this request asks for.",
            minLength=1,
            maxLength=255,
        ),
    ] = None


class Rotate(Audit):
    secret: _Secret = None
    overlap_s: Annotated[
        Omissible[int | float],
        WithJsonSchema({"type": "number", "minimum": 0}),
        documented("How long the earlier secrets sign too; by default and at most `endpoints.rotation_overlap_s`."),
    ] = None


class Test(Audit):
    topic: Annotated[Omissible[str], documented("By default the first topic to which the endpoint subscribes.")] = None


class Resend(Audit):
    since: Annotated[str, documented("Died since: ISO 8601, or an age such as 30m, 2h, 7d.", examples=["2h"])]
    cursor: _Next = None


class Link(Input):
    read_only: Annotated[bool, documented("The session changes nothing and sees no secret.")] = False
    by: Annotated[_By, documented("Who uses the session, for the audit log.", maxLength=80)] = ""
    label: Annotated[str, documented("The tenant's name, which every page shows.", maxLength=80)] = ""
    return_url: Annotated[Omissible[str], documented("Replaces `portal.return_url` for this session.")] = None
    theme: Annotated[str, documented("`auto` follows the browser.", enum=["auto", "light", "dark"])] = "auto"
    hide_header: Annotated[bool, documented("Hides the logo, the name, the label and the link back.")] = False


class Erase(Audit):
    cursor: _Next = None
    dry_run: DryRun = False
