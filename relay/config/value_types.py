"""Annotated pydantic types for setting values, with their validators and error messages."""

import ipaddress
import re
from typing import Annotated, Any

from pydantic import AfterValidator, BeforeValidator, Field, PlainValidator, StringConstraints, WithJsonSchema

from relay.config.body import ConfiguredBody, read_body
from relay.config.dsn import contains_secret, dsn_error
from relay.config.secrets import REFERENCE_SYNTAX, Secret
from relay.config.url import validate_proxy_url, validate_webhook_url
from relay.model.filter import Filter, ResponseCheck
from relay.model.multidb import NAME_PATTERN
from relay.rules.matching.filter_syntax import parse_filter, parse_response_check
from relay.rules.requests.headers import header_error, topic_header_error
from relay.rules.requests.method_and_path import field_error, path_error
from relay.rules.requests.signing import template_error
from relay.text.durations import parse_duration_s

YEAR_S = 31_536_000
_MAX_PORT = 65_535
# Matches the topics that the database trigger job_topic_is_dotted_words accepts, plus `*` and `prefix.*`. The prefix is
# one character shorter than the longest topic, to leave room for the dot.
VALID_TOPIC_PATTERN = r"\*|[A-Za-z0-9_]([A-Za-z0-9_.:/-]{0,254}|[A-Za-z0-9_.:/-]{0,253}\.\*)"
TOPIC_RULE = "1 to 255 characters from A-Z a-z 0-9 _ . : / -, beginning with a letter, digit or _"


def _reference(value: object) -> Secret:
    if not isinstance(value, Secret):
        raise ValueError(f"must be a secret reference: {REFERENCE_SYNTAX}")  # noqa: TRY004 - pydantic needs ValueError
    return value


def _trim_secret(value: object) -> object:
    return value.trimmed() if isinstance(value, Secret) else value


def _dsn(value: object) -> Secret:
    if isinstance(value, str) and value.strip():
        text, secret = value, Secret("text", value)
    elif isinstance(value, Secret):
        text, secret = value.get_secret_value(), value
    else:
        raise ValueError(f"expected a connection string, {REFERENCE_SYNTAX}")
    if error := dsn_error(text):
        raise ValueError(error)
    if secret is not value and contains_secret(text):
        raise ValueError(f"contains a password; use a secret reference: {REFERENCE_SYNTAX}")
    return secret


def _url(value: object) -> str | Secret:
    """Validates a webhook URL. An invalid string raises ValueError. An invalid secret is returned with `error` set."""
    if isinstance(value, str):
        return validate_webhook_url(value)
    if not isinstance(value, Secret):
        raise ValueError(f"expected https://HOST/PATH, {REFERENCE_SYNTAX}")  # noqa: TRY004 - pydantic needs ValueError
    try:
        validate_webhook_url(value.text())
    except ValueError:
        advice = "expected https://HOST/PATH, without user, password or fragment"
        return Secret(value.origin, error=value.error or f"{value.origin}: not a valid webhook URL; {advice}")
    return value


def _text_or_secret(value: object) -> str | Secret:
    if isinstance(value, Secret) or (isinstance(value, str) and value):
        return value
    raise ValueError(f"expected text, {REFERENCE_SYNTAX}")


def _header_name(name: str) -> str:
    if error := header_error(name, ""):
        raise ValueError(error)
    return name


def _topic_header_name(name: str) -> str:
    if error := topic_header_error(name):
        raise ValueError(error)
    return name


def _signed_content(template: str) -> str:
    if error := template_error(template):
        raise ValueError(error)
    if "{body}" not in template:
        raise ValueError("does not contain {body}: anybody could replace the payload of a signed request")
    return template


def _signature_prefix(template: str) -> str:
    if error := template_error(template, ("timestamp", "id")) or header_error("prefix", template + "0"):
        raise ValueError(error)
    return template


def _request_path(template: str) -> str:
    if error := path_error(template):
        raise ValueError(error)
    return template


def _query_value(value: object) -> str:
    match value:
        case bool() | int():
            return str(value).lower()
        case str():
            if error := field_error(value):
                raise ValueError(error)
            return _require_utf8(value)
        case Secret():
            raise ValueError("cannot be a secret reference, because query is displayed; put the credential in url")
    raise ValueError("must be a string, integer or boolean; put the value in quotes")


def _require_utf8(text: str) -> str:
    if re.search(r"[\ud800-\udfff]", text):
        raise ValueError("contains a surrogate escape, which UTF-8 cannot encode; write the character itself")
    return text


def _header_value(value: object) -> str | Secret:
    if isinstance(value, str | Secret):
        return value
    raise ValueError(f"a header value must be a string (quote numbers and dates), {REFERENCE_SYNTAX}")


def _proxy(value: object) -> str | Secret | None:
    if value is None or isinstance(value, Secret):
        return value
    if not isinstance(value, str) or "@" in value:
        raise ValueError(
            f"expected http://HOST:PORT; if the URL contains a password, use a secret reference: {REFERENCE_SYNTAX}"
        )
    return validate_proxy_url(value)


def _egress(value: object) -> str | tuple[str, ...]:
    if value in ("any", "public"):
        return str(value)
    if not isinstance(value, list | tuple) or not value:
        raise ValueError("expected any, public, or a list of networks such as [10.0.0.0/8]")
    return tuple(map(_network, map(str, value)))


def _network(text: str) -> str:
    try:
        return str(ipaddress.ip_network(text))
    except ValueError as error:
        raise ValueError(f"{error}; write a network such as 10.0.0.0/8") from None


def _filter(value: object) -> Filter | None:
    return None if value is None else parse_filter(value)


def _response_check(value: object) -> ResponseCheck | None:
    return None if value is None else parse_response_check(value)


def _number(value: object) -> object:
    # bool is a subclass of int in Python, so pydantic would otherwise accept `true` as 1.
    if isinstance(value, bool):
        raise ValueError("must be a number")  # noqa: TRY004 - pydantic needs ValueError
    return value


def _port(value: object) -> object:
    """Accepts a port number, or an `{env: NAME}` or `{file: PATH}` reference to one.

    A reference to an unset variable gives port 0 instead of an error, because most commands need no port.
    """
    if not isinstance(value, Secret):
        return _number(value)
    if value.file is None and value.error:
        return 0
    if not re.fullmatch(r"[0-9]{1,5}", text := value.trimmed().text()) or int(text) > _MAX_PORT:
        raise ValueError(f"{value.origin}: expected a port from 0 to {_MAX_PORT}")
    return int(text)


def _seconds(value: object) -> object:
    value = _number(value)
    if not isinstance(value, str):
        return value
    try:
        return float(value)
    except ValueError:
        seconds = parse_duration_s(value)
    if seconds is None:
        raise ValueError("expected seconds, or a duration such as 500ms, 30s, 5m, 1h30m or 7d")
    return seconds


def _require_one_per_hour(rate_per_s: float) -> float:
    if rate_per_s < 1 / 3_600:
        raise ValueError("must be at least 0.000278 (one request per hour); to stop deliveries, use `relay pause`")
    return rate_per_s


def regex_validator(pattern: str, expected: str) -> AfterValidator:
    """Returns a validator for text that matches the whole `pattern`; `expected` describes it in the error message."""

    def check(text: str) -> str:
        if not re.fullmatch(pattern, text):
            raise ValueError(f"expected {expected}")
        return text

    return AfterValidator(check)


Number = BeforeValidator(_number)
_Duration = Annotated[float, Field(le=YEAR_S, allow_inf_nan=False, json_schema_extra={"format": "seconds"})]
Seconds = Annotated[_Duration, Field(gt=0), BeforeValidator(_seconds)]
SecondsOrZero = Annotated[_Duration, Field(ge=0), BeforeValidator(_seconds)]
RateTotal = Annotated[float, Field(le=1_000_000, allow_inf_nan=False), AfterValidator(_require_one_per_hour), Number]
Port = Annotated[int, Field(ge=0, le=_MAX_PORT), BeforeValidator(_port)]
Status = Annotated[int, Field(ge=100, le=599), Number]
Topic = Annotated[
    str,
    # This is more lenient than VALID_TOPIC_PATTERN. A topic that no job can have causes only a warning, because the
    # destination's other topics still work.
    regex_validator(rf"{VALID_TOPIC_PATTERN}|[^\s*\0]{{1,250}}(\.\*)?", f"a topic ({TOPIC_RULE}), prefix.* or *"),
    WithJsonSchema({"type": "topic, `prefix.*` or `*`"}),
]
Name = Annotated[
    str, regex_validator(NAME_PATTERN.pattern, "1 to 63 characters from a-z 0-9 _ -, beginning with a letter or digit")
]
KeySuffix = Annotated[
    str,
    regex_validator(
        r"[A-Za-z0-9_-]{0,64}(\{database\}[A-Za-z0-9_-]{0,64})?",
        "at most 64 characters from A-Z a-z 0-9 _ -, on each side of an optional {database}",
    ),
]
ImportName = Annotated[str, regex_validator(r"\w+(\.\w+)*:\w+(\.\w+)*", "MODULE:NAME, such as httpx:DigestAuth")]
Argument = Annotated[Any, WithJsonSchema({"type": f"any value, {REFERENCE_SYNTAX}"})]
File = Annotated[str, StringConstraints(min_length=1)]
# Trims secrets that cannot begin or end with a space, such as URLs and tokens. Not for passwords or HMAC keys, which
# can.
_Trimmed = BeforeValidator(_trim_secret)
Url = Annotated[str | Secret, PlainValidator(_url), _Trimmed, WithJsonSchema({"type": f"URL, {REFERENCE_SYNTAX}"})]
TextOrSecret = Annotated[
    str | Secret, PlainValidator(_text_or_secret), WithJsonSchema({"type": f"text, {REFERENCE_SYNTAX}"})
]
Network = Annotated[str, AfterValidator(_network)]
HeaderName = Annotated[str, AfterValidator(_header_name)]
TopicHeaderName = Annotated[str, AfterValidator(_topic_header_name)]
SignedContent = Annotated[str, AfterValidator(_signed_content)]
SignaturePrefix = Annotated[str, AfterValidator(_signature_prefix)]
RequestPath = Annotated[str, AfterValidator(_request_path)]
QueryName = Annotated[str, StringConstraints(min_length=1)]
QueryValue = Annotated[str, PlainValidator(_query_value), WithJsonSchema({"type": "text, integer or boolean"})]
RequestBody = Annotated[ConfiguredBody | None, PlainValidator(read_body), WithJsonSchema({"type": "JSON with fields"})]
ContentType = Annotated[
    str,
    regex_validator(
        r"(?a)[\w.+-]{1,127}/[\w.+-]{1,127}( *;[ -~]{0,255}[!-~])?", "a media type, such as application/json"
    ),
]
Egress = Annotated[
    str | tuple[str, ...], PlainValidator(_egress), WithJsonSchema({"type": "any, public, list of networks"})
]
PayloadFilter = Annotated[Filter | None, PlainValidator(_filter), WithJsonSchema({"type": "filter"})]
SuccessWhen = Annotated[
    ResponseCheck | None, PlainValidator(_response_check), WithJsonSchema({"type": "response check"})
]
SecretReference = Annotated[Secret, PlainValidator(_reference), WithJsonSchema({"type": REFERENCE_SYNTAX})]
Token = Annotated[Secret, PlainValidator(_reference), _Trimmed, WithJsonSchema({"type": REFERENCE_SYNTAX})]
Dsn = Annotated[Secret, PlainValidator(_dsn), WithJsonSchema({"type": f"text, {REFERENCE_SYNTAX}"})]
HeaderValue = Annotated[
    str | Secret, PlainValidator(_header_value), _Trimmed, WithJsonSchema({"type": f"text, {REFERENCE_SYNTAX}"})
]
Proxy = Annotated[
    str | Secret | None, PlainValidator(_proxy), _Trimmed, WithJsonSchema({"type": f"URL, {REFERENCE_SYNTAX}"})
]
