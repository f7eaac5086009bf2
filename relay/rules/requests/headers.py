"""The headers of a delivery request.

| header                                     | sent                                                          |
|--------------------------------------------|---------------------------------------------------------------|
| Content-Type                               | unless the body is empty and the destination has `requests`   |
| User-Agent                                 | always                                                        |
| Idempotency-Key                            | always; the same on every attempt and redrive                 |
| webhook-id, -timestamp, -signature         | if the destination has secrets; see Standard Webhooks 1.0     |
| traceparent, tracestate                    | those of the attempt's span, if it has one                    |
|                                            | else the producer's, if valid by W3C Trace Context            |
| Relay-Topic, Relay-Entity-Key              | the entity key only if there is one; percent-encoded          |
| Relay-Sequence, Relay-Attempt              | the job's id, and the number of this attempt                  |
| Relay-Database                             | the name of the job's database, if there are several          |
| Relay-Tenant                               | the job's tenant, if it has one; percent-encoded              |
| Relay-Redrive                              | `true` on a redrive after this job, or a later one, arrived   |
| Accept                                     | `*/*`, unless the destination or the row has its own          |
| the destination's `signatures`             | for receivers that do not verify Standard Webhooks            |
| the destination's headers, then the row's  | never one of RESERVED_HEADERS: those above, except Accept     |
| the headers that a preset adds             | those that neither the destination nor the row has            |
| Accept-Encoding                            | `gzip, deflate` if the body is checked and it is not set yet  |

If the destination and the row have the same header, only the destination's is sent, so that no producer can replace an
operator's credentials. With `auth.aws`, the row's headers that begin with `X-Amz-` are not sent.

An endpoint gets no Relay-Database or Relay-Tenant. It gets the trace context, Relay-Sequence and the row's headers only
if `endpoints.reveal` lists them.
"""

import re
from collections.abc import Mapping
from itertools import chain
from typing import get_args
from urllib.parse import quote

from relay import __version__
from relay.model.delivery import Job
from relay.model.destination import DATABASE_FIELD, AwsIdentity, Destination, RevealOption, Signature
from relay.rules.requests.aws_signing import without_aws_headers
from relay.rules.requests.method_and_path import find_template
from relay.rules.requests.signing import hmac_headers, signature

# In lower case. The table's constraint job_headers_leave_reserved_names_alone refuses them too.
RESERVED_HEADERS = frozenset(
    {
        "content-type",
        "user-agent",
        "idempotency-key",
        "traceparent",
        "tracestate",
        "webhook-id",
        "webhook-timestamp",
        "webhook-signature",
        "relay-topic",
        "relay-entity-key",
        "relay-sequence",
        "relay-attempt",
        "relay-redrive",
        "relay-tenant",
        "relay-database",
        "host",
        "content-length",
        "transfer-encoding",
        "expect",
        # Hop-by-hop headers (RFC 9110, section 7.6.1).
        "connection",
        "keep-alive",
        "te",
        "trailer",
        "upgrade",
        "proxy-authenticate",
        "proxy-authorization",
        "proxy-connection",
    }
)
RESERVED_PREFIXES = ("relay-", "webhook-", "proxy-")
#: It means the same as no header, but some firewalls refuse a request without one.
ACCEPT = ("Accept", "*/*")

# Without this header, a receiver may use any content coding (RFC 9110, section 12.5.3), and the body check would fail.
_ACCEPT_ENCODING = ("Accept-Encoding", "gzip, deflate")
_EVERYTHING = frozenset(get_args(RevealOption))
_USER_AGENT = f"outbox-relay/{__version__}"
_TOKEN = re.compile(r"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")
_VALUE = re.compile(r"(?:[!-~](?:[\t -~]*[!-~])?)?")
_SAFE_BYTES = b"\t" + bytes(range(0x20, 0x7F))
_PLAIN = re.compile(r"[!-$&-~]*")
_PLAIN_CHARACTERS = "".join(chr(code) for code in range(0x21, 0x7F) if chr(code) != "%")
_TRACEPARENT = re.compile(r"(?!ff)([0-9a-f]{2})-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}(-[!-~]*)?")
_TRACESTATE_MEMBER = re.compile(r"([a-z0-9][a-z0-9_\-*/@]{0,255})=[ -+\--<>-~]{0,255}[!-+\--<>-~]")


def build_headers(
    job: Job,
    destination: Destination,
    timestamp_s: int,
    traceparent: str | None = None,
    tracestate: str | None = None,
) -> list[tuple[str, str]]:
    """Return the headers of one attempt in the order in which they are sent, except `Host` and `Content-Length`.

    `timestamp_s` is the time of the attempt in whole seconds since 1970. `traceparent` and `tracestate` are those of
    its span if it has one. Raises ValueError with the name, but not the value, of a header that cannot be sent. The
    tables' constraints refuse such headers, so this should not happen.
    """
    key = suffixed_key(job, destination.key_suffix) if destination.key_suffix else job.idempotency_key
    # Fastify, for one, refuses a DELETE that announces JSON and has none.
    sent = [("Content-Type", job.content_type)] if job.body or not destination.requests else []
    sent += [
        ("User-Agent", _USER_AGENT),
        ("Idempotency-Key", key if destination.key_form == "plain" else _structured_string(key)),
    ]
    if destination.secrets:
        sent += [
            ("webhook-id", key),
            ("webhook-timestamp", str(timestamp_s)),
            ("webhook-signature", signature(destination.secrets, key, timestamp_s, job.body)),
        ]
    reveal = _EVERYTHING if destination.endpoint_context is None else destination.endpoint_context.reveal
    if (traceparent or job.traceparent) and "trace_context" in reveal:
        sent += _trace_context(job, traceparent, tracestate)
    sent.append(("Relay-Topic", _percent_encoded(job.topic)))
    if "sequence" in reveal:
        sent.append(("Relay-Sequence", str(job.id)))
    sent.append(("Relay-Attempt", str(job.attempts)))
    if job.entity_key is not None:
        sent.append(("Relay-Entity-Key", _percent_encoded(job.entity_key)))
    if job.database_name and destination.endpoint_context is None:
        sent.append(("Relay-Database", job.database_name))
    if job.tenant is not None and destination.endpoint_context is None:
        sent.append(("Relay-Tenant", _percent_encoded(job.tenant)))
    if job.redrive:
        sent.append(("Relay-Redrive", "true"))
    if destination.signatures or destination.headers or job.headers:
        custom = _custom_headers(job, destination, key, timestamp_s, of_row="headers" in reveal)
        sent += custom if any(name.lower() == "accept" for name, _ in custom) else [ACCEPT, *custom]
    else:
        sent.append(ACCEPT)
    is_checked = destination.success_when or (destination.requests and _entry_checks_body(destination, job.topic))
    if is_checked and not any(name.lower() == "accept-encoding" for name, _ in sent):
        sent.append(_ACCEPT_ENCODING)
    _refuse_unsafe(sent)
    return sent


def header_error(name: str, value: str) -> str | None:
    """Return why a header of a destination or a row cannot be sent, without its value, or None if it can.

    The rules are those of RFC 9110, sections 5.1 and 5.5, but without obs-text, since receivers decode characters other
    than ASCII differently.
    """
    if not _TOKEN.fullmatch(name):
        return f"header name {name!r} may contain only letters, digits and !#$%&'*+-.^_`|~"
    if name.lower() in RESERVED_HEADERS or name.lower().startswith(RESERVED_PREFIXES):
        return f"header {name!r} is set by the relay and cannot be replaced"
    if not _VALUE.fullmatch(value):
        return (
            f"the value of header {name!r} may contain only visible ASCII characters, and spaces and tabs between them"
        )
    return None


def topic_header_error(name: str) -> str | None:
    """Like `header_error`, for the header in which endpoints get the topic.

    It may be `webhook-topic`, which Outpost sends beside the headers of Standard Webhooks. That name stays reserved for
    jobs and tenants, so neither can replace the topic.
    """
    return None if name.lower() == "webhook-topic" else header_error(name, "")


def valid_traceparent(text: str) -> bool:
    """Whether `text` is a traceparent by W3C Trace Context, section 3.2, of version 00 or later."""
    found = _TRACEPARENT.fullmatch(text)
    return found is not None and (found[1] != "00" or found[2] is None)


def valid_tracestate(text: str) -> bool:
    """Whether `text` is a tracestate by W3C Trace Context, section 3.3: at most 32 members with different keys."""
    members = [stripped for member in text.split(",") if (stripped := member.strip(" \t"))]
    keys = {found[1] for member in members if (found := _TRACESTATE_MEMBER.fullmatch(member))}
    return 0 < len(members) == len(keys) <= 32


def suffixed_key(job: Job, suffix: str) -> str:
    """Return the idempotency key that a destination with this `key_suffix` gets."""
    return f"{job.idempotency_key}-{suffix.replace(DATABASE_FIELD, job.database_name)}"


def _entry_checks_body(destination: Destination, topic: str) -> bool:
    """Whether the topic's `requests` entry, or its `otherwise` request, sets `success_when`."""
    entry = find_template(destination.requests, topic)
    return bool(entry.success_when or (entry.otherwise and entry.otherwise.success_when))


def _trace_context(job: Job, traceparent: str | None, tracestate: str | None) -> list[tuple[str, str]]:
    if traceparent is None and job.traceparent is not None and valid_traceparent(job.traceparent):
        traceparent = job.traceparent
        tracestate = job.tracestate if job.tracestate is not None and valid_tracestate(job.tracestate) else None
    return [(name, value) for name, value in (("traceparent", traceparent), ("tracestate", tracestate)) if value]


def _custom_headers(
    job: Job, destination: Destination, key: str, timestamp_s: int, *, of_row: bool
) -> list[tuple[str, str]]:
    """Return the headers of the destination's `signatures`, of the destination, of the row, and of presets."""
    added: list[tuple[str, str]] = []
    for each in destination.signatures:
        added += hmac_headers(each, key, timestamp_s, job.body)
    added += destination.headers
    if job.headers and of_row:
        own = _row_headers(job, added)
        added += without_aws_headers(own) if isinstance(destination.auth, AwsIdentity) else own
    for each in destination.signatures:
        added += _default_headers(each, job.topic, key, added)
    return added


def _row_headers(job: Job, operators: list[tuple[str, str]]) -> list[tuple[str, str]]:
    # A row that was loaded without triggers can have any JSON value here.
    if not isinstance(job.headers, Mapping) or not all(isinstance(value, str) for value in job.headers.values()):
        raise ValueError("the job's column headers is not an object of strings")
    for name, value in job.headers.items():
        if fault := header_error(name, value):
            raise ValueError(fault)
    taken = {name.lower() for name, _ in operators}
    return [(name, value) for name, value in job.headers.items() if name.lower() not in taken]


def _default_headers(each: Signature, topic: str, key: str, others: list[tuple[str, str]]) -> list[tuple[str, str]]:
    taken = {name.lower() for name, _ in others}
    fields = {"{topic}": _percent_encoded(topic), "{id}": key}
    return [(name, fields.get(value, value)) for name, value in each.default_headers if name.lower() not in taken]


def _structured_string(key: str) -> str:
    """Return `key` as a String of RFC 8941, section 3.3.3."""
    escaped = key.replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'


def _percent_encoded(text: str) -> str:
    """Return `text` as visible ASCII. `%` is encoded as well, so percent-decoding always restores `text`."""
    return text if _PLAIN.fullmatch(text) else quote(text, safe=_PLAIN_CHARACTERS)


def _refuse_unsafe(sent: list[tuple[str, str]]) -> None:
    """Raise ValueError for control characters, above all line breaks, even if an earlier check has missed them."""
    if not is_safe("".join(chain.from_iterable(sent))):
        name = next(name for name, value in sent if not is_safe(name + value))
        raise ValueError(f"header {name!r} contains a character that cannot be sent in a header")


def is_safe(text: str) -> bool:
    """Whether `text` has only characters that can be sent in a header."""
    return text.isascii() and not text.encode().translate(None, _SAFE_BYTES)
