"""Formats the results of the `relay endpoint` commands as human-readable text."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from relay.cli.output import format_capped, table
from relay.endpoints.erasure import ErasedTenant
from relay.operator.endpoints.administration import FoundEndpoint
from relay.operator.endpoints.history import EndpointJob
from relay.operator.endpoints.secret_rotation import CurrentSecret
from relay.operator.endpoints.viewing import COUNT_CAP, Endpoint
from relay.rules.state_labels import state_label
from relay.text.counts import pluralize
from relay.text.escaping import printable
from relay.text.times import format_time

if TYPE_CHECKING:
    from relay.operator.endpoints.trial import Trial  # avoids loading the HTTP client at startup


def endpoint_text(endpoint: Endpoint) -> str:
    """Formats an endpoint as a headline that explains its delivery state, followed by its settings and counts."""
    missed = endpoint.missed_from and f"{format_time(endpoint.missed_from)} to {format_time(endpoint.missed_until)}"
    failing_since = endpoint.state == "active" and endpoint.failing_since
    state = (
        f"failing since {format_time(failing_since)}"
        if failing_since
        else f"{endpoint.state} since {format_time(endpoint.state_since)}"
    )
    fields = [
        ("tenant", endpoint.tenant),
        ("url", endpoint.url),
        ("origin", None if endpoint.url else endpoint.origin),
        ("headers", ", ".join(endpoint.header_names or ())),
        ("description", endpoint.description),
        ("topics", ", ".join(endpoint.topics)),
        ("filter", endpoint.filter_text),
        ("on_dead", endpoint.on_dead),
        ("state", state),
        ("last error", endpoint.failing_why),
        ("missed events", missed),
        ("waiting", format_capped(endpoint.waiting, COUNT_CAP)),
        ("dead", format_capped(endpoint.dead, COUNT_CAP)),
        ("blocked by job", endpoint.blocking_job),
        ("next try", endpoint.next_try_at and format_time(endpoint.next_try_at)),
    ]
    headline = click.style(printable(f"{endpoint.name}: {endpoint.why}"), bold=True)
    return "\n".join([headline, "", *table([(f"  {name}", printable(str(value))) for name, value in fields if value])])


def endpoints_text(endpoints: Sequence[FoundEndpoint]) -> str:
    """Formats endpoints as the table that `relay endpoint list` prints."""
    rows = [
        (
            endpoint.name,
            printable(endpoint.tenant),
            endpoint.condition,
            format_time(endpoint.failing_since) if endpoint.failing_since else "-",
            format_capped(endpoint.waiting, endpoint.cap),
            format_capped(endpoint.dead, endpoint.cap),
            printable(endpoint.origin),
            printable(", ".join(endpoint.topics)),
            printable(endpoint.failing_why or "-"),
            printable(endpoint.description or "-"),
        )
        for endpoint in endpoints
    ]
    header = (
        "NAME",
        "TENANT",
        "STATE",
        "FAILING SINCE",
        "WAITING",
        "DEAD",
        "ORIGIN",
        "TOPICS",
        "LAST ERROR",
        "DESCRIPTION",
    )
    return "\n".join(table([header, *rows])) if rows else "no endpoint matches"


def rotation_notice(current: CurrentSecret) -> str | None:
    """Returns a notice that states when previous secrets stop being used for signing, or None if none is in use."""
    expiries = current.previous_until
    return (
        f"still signing with {pluralize(len(expiries), 'previous secret')} until {format_time(max(expiries))}"
        if expiries
        else None
    )


def jobs_text(jobs: Sequence[EndpointJob]) -> str:
    """Formats an endpoint's jobs as the table that `relay endpoint jobs` prints."""
    rows = [
        (
            str(job.id),
            f"discarded: {job.discard_reason}"
            if job.discard_reason
            else state_label(job.status, job.attempts).text.lower() + ", resend refused" * job.refused,
            job.topic,
            printable(job.entity_key or "-"),
            f"{job.attempts} of {job.max_attempts}",
            format_time(job.created_at),
            printable(job.error or "-"),
        )
        for job in jobs
    ]
    header = ("ID", "STATUS", "TOPIC", "ENTITY", "ATTEMPTS", "CREATED", "ERROR")
    return "\n".join(table([header, *rows])) if rows else "no job matches"


def delivery_test_text(trial: Trial) -> str:
    """Formats the result of `relay endpoint test`: the outcome, the start of the response and the request."""
    prefix = f"{trial.endpoint}, {trial.topic}, after {trial.duration_s:.3f} s"
    if trial.delivered:
        outcome = click.style(f"{prefix}: delivered, status {trial.status}", fg="green")
    else:
        outcome = click.style(f"{prefix}: not delivered, {printable(trial.error or '')}", fg="red")
    response = [f"response: {printable(trial.response)}"] if trial.response else []
    headers = [printable(f"  {name}: {value}") for name, value in trial.request_headers.items()]
    note = " (a placeholder, because the topic has no example)" if trial.is_placeholder else ""
    body = f"request body{note}: {printable(trial.request_body)}"
    return "\n".join([outcome, *response, "request headers:", *headers, body])


def erasure_text(erased: ErasedTenant, *, dry_run: bool) -> str:
    """Formats the counts of `relay endpoint erase-tenant` or its dry run."""
    would = "would be " if dry_run else ""
    timers = f", {pluralize(erased.timers, 'timer')}" if erased.timers else ""
    return (
        f"{pluralize(erased.endpoints, 'endpoint')}{timers} and {pluralize(erased.deleted, 'job')} {would}deleted, "
        f"{pluralize(erased.erased, 'job')} of configured destinations {would}erased"
    )
