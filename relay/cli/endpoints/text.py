"""Formats the results of `relay endpoint` for people."""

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
    from relay.operator.endpoints.trial import Trial  # imports HTTP; see relay.cli.serve.run


def endpoint_text(endpoint: Endpoint) -> str:
    """Why the endpoint's deliveries wait, and its settings."""
    missed = endpoint.missed_from and f"{format_time(endpoint.missed_from)} to {format_time(endpoint.missed_until)}"
    failing = endpoint.state == "active" and endpoint.failing_since
    state = (
        f"failing since {format_time(failing)}"
        if failing
        else f"{endpoint.state} since {format_time(endpoint.state_since)}"
    )
    facts = [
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
    head = click.style(printable(f"{endpoint.name}: {endpoint.why}"), bold=True)
    return "\n".join([head, "", *table([(f"  {name}", printable(str(value))) for name, value in facts if value])])


def endpoints_text(endpoints: Sequence[FoundEndpoint]) -> str:
    """The table of `relay endpoint list`."""
    rows = [
        (
            each.name,
            printable(each.tenant),
            each.condition,
            format_time(each.failing_since) if each.failing_since else "-",
            format_capped(each.waiting, each.cap),
            format_capped(each.dead, each.cap),
            printable(each.origin),
            printable(", ".join(each.topics)),
            printable(each.failing_why or "-"),
        )
        for each in endpoints
    ]
    head = ("NAME", "TENANT", "STATE", "FAILING SINCE", "WAITING", "DEAD", "ORIGIN", "TOPICS", "LAST ERROR")
    return "\n".join(table([head, *rows])) if rows else "no endpoint matches"


def rotation_notice(current: CurrentSecret) -> str | None:
    """Until when the earlier secrets sign, if any does."""
    ends = current.previous_until
    return (
        f"still signing with {pluralize(len(ends), 'previous secret')} until {format_time(max(ends))}" if ends else None
    )


def jobs_text(jobs: Sequence[EndpointJob]) -> str:
    """The table of `relay endpoint jobs`."""
    rows = [
        (
            str(each.id),
            f"discarded: {each.discard_reason}"
            if each.discard_reason
            else state_label(each.status, each.attempts).text.lower(),
            each.topic,
            printable(each.entity_key or "-"),
            f"{each.attempts} of {each.max_attempts}",
            format_time(each.created_at),
            printable(each.error or "-"),
        )
        for each in jobs
    ]
    head = ("ID", "STATUS", "TOPIC", "ENTITY", "ATTEMPTS", "CREATED", "ERROR")
    return "\n".join(table([head, *rows])) if rows else "no job matches"


def delivery_test_text(trial: "Trial") -> str:
    """The outcome of a test event, the start of the response, and the headers of the request."""
    start = f"{trial.endpoint}, {trial.topic}, after {trial.duration_s:.3f} s"
    if trial.delivered:
        outcome = click.style(f"{start}: delivered, status {trial.status}", fg="green")
    else:
        outcome = click.style(f"{start}: not delivered, {printable(trial.error or '')}", fg="red")
    response = [f"response: {printable(trial.response)}"] if trial.response else []
    headers = [printable(f"  {name}: {value}") for name, value in trial.request_headers.items()]
    return "\n".join([outcome, *response, "request headers:", *headers])


def erasure_text(erased: ErasedTenant, *, dry_run: bool) -> str:
    """The counts of an erasure, or of its dry run."""
    would = "would be " if dry_run else ""
    timers = f", {pluralize(erased.timers, 'timer')}" if erased.timers else ""
    return (
        f"{pluralize(erased.endpoints, 'endpoint')}{timers} and {pluralize(erased.deleted, 'job')} {would}deleted, "
        f"{pluralize(erased.erased, 'job')} of configured destinations {would}erased"
    )
