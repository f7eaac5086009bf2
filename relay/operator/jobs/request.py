"""Previews the HTTP request that the current configuration would build for a stored job."""

import base64
from collections.abc import Mapping
from dataclasses import dataclass

from relay.cooperative import run_cooperatively
from relay.model.delivery import Job, RequestError
from relay.model.destination import Destination, RequestTemplate
from relay.model.job_state import JobState
from relay.rules.requests.body import UnusableBodyError, render_body
from relay.rules.requests.condition import choose_request
from relay.rules.requests.method_and_path import find_template, render_path


@dataclass(frozen=True, slots=True)
class Content:
    """A job's body and headers. The body is in `text` if it is valid UTF-8, and otherwise in `base64`."""

    text: str | None
    base64: str | None
    headers: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class JobRequest:
    """A preview of the HTTP request for a job.

    `path` is appended to the destination's URL. It keeps its placeholders if one of them cannot be filled.
    `content_type` is None unless the matching entry of the `requests` setting specifies one.

    `body` is the rendered body template, without secrets. It is empty if the request has no body, and None if the
    payload is sent unchanged or is not shown. `fault` is the error that prevents building the request and would make
    the job a dead letter. Errors in the body are reported only if the payload is shown.

    An entry with a `when` condition selects one of two requests. If the payload is not shown or the condition cannot be
    evaluated, both are returned: `otherwise` contains the method and path of the second request.
    """

    method: str
    path: str
    content_type: str | None = None
    body: str | None = None
    fault: str | None = None
    otherwise: str | None = None


async def preview_request(
    job: JobState, content: Content | None, destination: Destination, database: str
) -> JobRequest:
    """Returns the request that a replica would build for the job. The body is included only if `content` is given."""
    entry = find_template(destination.requests, job.topic)
    if content is None and entry.otherwise:
        return _preview_both_branches(entry, job, database)
    claimed = None if content is None else _as_claimed_job(job, content, database)
    template = entry if claimed is None else choose_request(entry, claimed.body)
    if isinstance(template, RequestError):
        return _preview_both_branches(entry, job, database, template.detail)
    rendered = render_path(template, job, database)
    if isinstance(rendered, RequestError):
        return JobRequest(template.method, template.path, template.content_type, fault=rendered.detail)
    if template.body is None or claimed is None:
        return JobRequest(template.method, rendered.path, template.content_type)
    try:
        sent = await run_cooperatively(render_body(claimed, template, destination.key_suffix, with_secrets=False))
    except UnusableBodyError as error:
        return JobRequest(template.method, rendered.path, template.content_type, fault=str(error))
    return JobRequest(template.method, rendered.path, template.content_type, sent.body.decode())


def _preview_both_branches(
    entry: RequestTemplate, job: JobState, database: str, error: str | None = None
) -> JobRequest:
    path, second = _display_path(entry, job, database), entry.otherwise
    otherwise = f"{second.method} {_display_path(second, job, database)}".strip() if second else None
    return JobRequest(entry.method, path, entry.content_type, fault=error, otherwise=otherwise)


def _display_path(template: RequestTemplate, job: JobState, database: str) -> str:
    rendered = render_path(template, job, database)
    return template.path if isinstance(rendered, RequestError) else rendered.path


def _as_claimed_job(job: JobState, content: Content, database: str) -> Job:
    return Job(
        id=job.id,
        destination=job.destination or "",
        topic=job.topic,
        entity_key=job.entity_key,
        idempotency_key=job.idempotency_key,
        content_type=job.content_type,
        body=base64.b64decode(content.base64 or "") if content.text is None else content.text.encode(),
        headers=content.headers,
        attempts=job.attempts,
        claims=job.claims,
        tenant=job.tenant,
        relay_sequence=job.sequence,
        database_name=database,
    )
