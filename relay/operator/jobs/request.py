"""The request that the present configuration makes of a stored job, for people."""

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
    """What a job sends. The body is in `text` if it is UTF-8, else in `base64`."""

    text: str | None
    base64: str | None
    headers: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class JobRequest:
    """The method of a job, and the path after the destination's URL. The path keeps its fields if one is unusable.

    `content_type` is None unless the entry of `requests` sets one. `body` is what is sent in place of the payload,
    without secrets; it is empty if none is sent, and None if the payload is sent or is not shown. `fault` says why the
    job would become a dead letter; only a reader of the payload learns that of a body.

    If the entry has `when` and the payload is not shown or cannot be evaluated, the request is unknown. `otherwise`
    then contains the method and path of the second request.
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
    """Returns the request as a replica would make it. It has a body only if the job's `content` is given."""
    entry = find_template(destination.requests, job.topic)
    if content is None and entry.otherwise:
        return _either_request(entry, job, database)
    claimed = None if content is None else _claimed(job, content, database)
    form = entry if claimed is None else choose_request(entry, claimed.body)
    if isinstance(form, RequestError):
        return _either_request(entry, job, database, form.detail)
    found = render_path(form, job, database)
    if isinstance(found, RequestError):
        return JobRequest(form.method, form.path, form.content_type, fault=found.detail)
    if form.body is None or claimed is None:
        return JobRequest(form.method, found.path, form.content_type)
    try:
        sent = await run_cooperatively(render_body(claimed, form, destination.key_suffix, with_secrets=False))
    except UnusableBodyError as why:
        return JobRequest(form.method, found.path, form.content_type, fault=str(why))
    return JobRequest(form.method, found.path, form.content_type, sent.body.decode())


def _either_request(entry: RequestTemplate, job: JobState, database: str, fault: str | None = None) -> JobRequest:
    path, second = _shown_path(entry, job, database), entry.otherwise
    otherwise = f"{second.method} {_shown_path(second, job, database)}".strip() if second else None
    return JobRequest(entry.method, path, entry.content_type, fault=fault, otherwise=otherwise)


def _shown_path(form: RequestTemplate, job: JobState, database: str) -> str:
    found = render_path(form, job, database)
    return form.path if isinstance(found, RequestError) else found.path


def _claimed(job: JobState, content: Content, database: str) -> Job:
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
        database_name=database,
    )
