"""The body and the content type of a job's request, by its entry of the setting `requests`.

Each field becomes JSON text first: a value of the payload as its producer wrote it, and any other as a string. That
text fills the place of a whole value, or is escaped as a part of a string. So no job can change the structure.
"""

import hashlib
import json
from collections.abc import Generator
from dataclasses import replace

from relay.model.body import BodyField, BodySecret, BodyTemplate
from relay.model.delivery import Job
from relay.model.destination import RequestTemplate
from relay.model.filter import JsonPath
from relay.rules.requests.body_syntax import MAX_BODY_BYTES, REDACTED
from relay.rules.requests.headers import suffixed_key
from relay.rules.requests.method_and_path import MISSING_REASONS, path_values
from relay.text.json_spans import Span, find_spans

# A job's own headers that would describe other bytes than are sent.
_ABOUT_THE_PAYLOAD = frozenset({"content-encoding", "content-md5", "content-digest", "repr-digest", "digest"})

_quoted = json.JSONEncoder(ensure_ascii=False).encode


class UnusableBodyError(Exception):
    """Why a job cannot have the body of its entry. The text names a field, and quotes no value."""

    def __init__(self, why: str) -> None:
        super().__init__(f"the body cannot be made: {why}")


def render_body(
    job: Job, form: RequestTemplate, key_suffix: str, *, with_secrets: bool = True
) -> Generator[None, None, Job]:
    """Returns a copy of the job with the body and the content type that are sent. Raises UnusableBodyError.

    Yields now and then in a large payload; see `relay.cooperative`. Without secrets, the result is for people.
    """
    body, headers = job.body, job.headers
    if form.body is not None:
        headers = {name: value for name, value in headers.items() if name.lower() not in _ABOUT_THE_PAYLOAD}
        body = yield from _written(form.body, _Values(job, key_suffix), with_secrets=with_secrets)
    return replace(job, body=body, headers=headers, content_type=form.content_type or job.content_type)


def _written(body: BodyTemplate, values: "_Values", *, with_secrets: bool) -> Generator[None, None, bytes]:
    pieces, size, largest = list[bytes](), 0, (0, "")
    for part in body.parts:
        if isinstance(part, bytes):
            piece = part
        elif isinstance(part, BodySecret):
            piece = _quoted(part.text if with_secrets else REDACTED).encode()
        else:
            if part.path is not None and values.top is None:
                yield from values.read_payload(body, part)
            piece = _inserted(part, values.json_of(part)).encode()
            largest = max(largest, (len(piece), part.name))
        pieces.append(piece)
        size += len(piece)
        if size > MAX_BODY_BYTES:
            most = f", of which {{{largest[1]}}} takes {largest[0]:,} bytes" if largest[0] else ""
            raise UnusableBodyError(f"it would exceed {MAX_BODY_BYTES >> 20} MiB{most}")
    return b"".join(pieces)


def _inserted(field: BodyField, value: str | None) -> str:
    """Returns the text that replaces a field in the body. `value` is the field's value as JSON text."""
    if field.default is not None and value in (None, "null"):
        value = field.default
    if value is None:
        why = MISSING_REASONS.get(field.name.removesuffix("_sha256"), "the payload has nothing at this path")
        raise UnusableBodyError(f"{{{field.name}}} has no value and no default, since {why}")
    if not field.in_string:
        return value
    return (value if value.startswith('"') else _quoted(value))[1:-1]


class _Values:
    """The values of one job. Its payload is read only if a field needs it, and at most once."""

    def __init__(self, job: Job, key_suffix: str) -> None:
        self.top: Span | None = None
        self._payload = job.body
        self._text: str | None = None
        self._named = {
            **path_values(job, job.database_name),
            "topic": job.topic,
            "sequence": str(job.id),
            "idempotency_key": suffixed_key(job, key_suffix) if key_suffix else job.idempotency_key,
        }

    def read_payload(self, body: BodyTemplate, first: BodyField) -> Generator[None, None, None]:
        """Finds the values of all paths of the body."""
        text = self._payload_text(first)
        try:
            self.top = yield from find_spans(text, body.paths)
        except ValueError:
            what = "is not JSON" if text else "is empty"
            raise UnusableBodyError(f"{{{first.name}}} needs JSON, but the payload {what}") from None
        except RecursionError:
            raise UnusableBodyError(f"{{{first.name}}} needs JSON, but the payload is nested too deeply") from None

    def json_of(self, field: BodyField) -> str | None:
        """Returns the field's value as JSON text, or None if it has none."""
        if field.path is not None:
            span = _at(field.path, self.top)
            return None if span is None else self._payload_text(field)[span.start : span.end]
        name = field.name.removesuffix("_sha256")
        text = self._payload_text(field) if name == "payload_text" else self._named[name]
        if text is None:
            return None
        return _quoted(text if name == field.name else hashlib.sha256(text.encode()).hexdigest())

    def _payload_text(self, field: BodyField) -> str:
        if self._text is None:
            try:
                self._text = self._payload.decode()
            except UnicodeDecodeError:
                raise UnusableBodyError(f"{{{field.name}}} needs text, but the payload is not UTF-8") from None
        return self._text


def _at(path: JsonPath, span: Span | None) -> Span | None:
    for step in path:
        span = None if span is None else span.children.get(step)
    return span
