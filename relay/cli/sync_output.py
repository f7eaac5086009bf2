"""Prints the result of `relay sync`, and the plan of its dry run."""

from collections.abc import Iterator, Sequence
from dataclasses import asdict

import click

from relay.cli import output
from relay.cli.printing import OUTPUT_CONTEXT, print_notice, print_text, scope_commands
from relay.model.endpoints import ALL_ENDPOINTS
from relay.operator.captures.outcomes import CaptureOutcome, CaptureReport
from relay.operator.destinations.preview import DestinationChange, RegistryPreview
from relay.operator.destinations.registry import SyncResult, locked_destination_error
from relay.text.escaping import printable
from relay.text.messages import Message, format_message

_PAST_TENSES = {"create": "created", "restore": "restored", "change": "changed", "remove": "removed"}


def warn(message: str) -> None:
    """Prints a warning on standard error."""
    print_notice(Message("warning: ", format_message(message)))


def print_result(synced: SyncResult, captures: CaptureReport, served: set[str] | None, *, as_json: bool) -> None:
    """Prints the changes made, and anything that needs the operator's attention."""
    lines = [*_result_lines(synced), *_capture_lines(captures, dry_run=False)]
    _print(asdict(synced) | asdict(captures), lines, captures, as_json=as_json)
    for name in synced.registered:
        if served is not None and name not in served:
            print_notice(
                f"no running replica serves {name} yet, so its jobs will wait; if this deployment fails, run "
                f"`relay sync --retire {name}` with the previous configuration to stop routing to it"
            )
    for name in synced.locked:
        print_notice(locked_destination_error(name))


def print_preview(preview: RegistryPreview, captures: CaptureReport, *, as_json: bool) -> None:
    """Prints the changes that a sync would make."""
    lines = [*_preview_lines(preview), *_capture_lines(captures, dry_run=True)]
    has_changes = preview.destinations or preview.retired or preview.catalogue
    if not (has_changes or any(each.action != "keep" and each.is_planned for each in captures.captures)):
        lines.insert(0, "would change nothing")
    _print({"dry_run": True} | asdict(preview) | asdict(captures), lines, captures, as_json=as_json)


def _print(fields: dict[str, object], lines: Sequence[str], captures: CaptureReport, *, as_json: bool) -> None:
    if as_json:
        database = OUTPUT_CONTEXT.get().database
        click.echo(output.json_line({"database": database} | fields if database else fields))
    else:
        print_text("\n".join(printable(scope_commands(line)) for line in lines))
    for each in captures.captures:
        if each.message:
            (print_notice if each.is_failure else warn)(each.message)
        if each.sql and not as_json:
            print_text(each.sql)


def _result_lines(synced: SyncResult) -> Iterator[str]:
    for label, names in (("registered", synced.registered), ("retired", synced.retired)):
        yield f"{label}: {', '.join(names) or 'no change'}"
    if synced.catalogue:
        yield "endpoints: updated the topic catalog and settings"
    yield from (_dropped_topics_text(name, topics) for name, topics in synced.dropped.items())
    yield from map(_kept_topics_text, synced.kept.values())
    yield from (waiting.message for waiting in synced.waiting)
    yield from (f"{name} now has on_dead: {value}" for name, value in synced.on_dead.items())
    yield from map(_not_configured_text, synced.not_configured)
    yield from (remaining.message for remaining in synced.left)
    yield from (inherited.message for inherited in synced.inherited)
    yield from (moved.message for moved in synced.set_aside)


def _preview_lines(preview: RegistryPreview) -> Iterator[str]:
    yield from map(_change_text, preview.destinations)
    if preview.catalogue and all(each.name != ALL_ENDPOINTS for each in preview.destinations):
        yield "would update the endpoint settings or topic descriptions"
    if preview.kept:
        yield _kept_topics_text(preview.kept)
    yield from (waiting.message for waiting in preview.waiting)
    left = {each.destination: f", which has {each.format_counts()}" for each in preview.left}
    yield from (f"would retire {name}{left.get(name, '')}" for name in preview.retired)
    for each in preview.earlier_jobs:
        verb = "set aside" if each.destination in preview.reused else "inherit"
        yield f"{each.destination} would {verb} {each.format_counts()} from before its registration"
    yield from map(_not_configured_text, preview.not_configured)


def _change_text(change: DestinationChange) -> str:
    name = "the endpoint topic catalog" if change.name == ALL_ENDPOINTS else change.name
    if change.is_new:
        return f"would register {name}: {', '.join(change.added) or 'no topics'}"
    topics = " ".join([*(f"+{topic}" for topic in change.added), *(f"-{topic}" for topic in change.dropped)])
    details = [*([f"topics {topics}"] if topics else []), *([f"on_dead {change.on_dead}"] if change.on_dead else [])]
    return f"would change {name}: {'; '.join(details) or 'same events with fewer topic patterns'}"


def _capture_lines(report: CaptureReport, *, dry_run: bool) -> Iterator[str]:
    for each in report.captures:
        if each.action != "keep" and (each.is_planned if dry_run else each.obstacle is None):
            yield _capture_text(each, dry_run=dry_run)
            yield from (_lock_text(table, each) for table in (each.blocks_writes if dry_run else ()))
    if unchanged := [each.topic for each in report.captures if each.action == "keep"]:
        yield f"unchanged captures: {', '.join(unchanged)}"
    if report.undeclared_captures:
        yield (
            f"captures that keep running but are not configured: {', '.join(report.undeclared_captures)}; "
            "`relay capture export` prints their settings, and `relay sync --drop-capture NAME` removes a capture"
        )


def _capture_text(outcome: CaptureOutcome, *, dry_run: bool) -> Message:
    verb = f"would {outcome.action}" if dry_run else _PAST_TENSES[outcome.action]
    details = f": {'; '.join(outcome.details)}" if outcome.details else ""
    # The details of a restored query capture say that it catches up.
    may_have_missed = outcome.action == "restore" and not (dry_run or details)
    missed = "; `relay check` reports any missed changes" if may_have_missed else ""
    return Message(f"{verb} the capture {outcome.topic} on {outcome.table}{details}", format_message(missed))


def _lock_text(table: str, outcome: CaptureOutcome) -> Message:
    return Message(f"would briefly lock {table} against {'reads and ' if table in outcome.blocks_reads else ''}writes")


def _not_configured_text(name: str) -> str:
    return f"{name} is registered but not configured; `relay sync --retire {name}` stops routing to it"


def _kept_topics_text(topics: Sequence[str]) -> str:
    options = " ".join(f"--drop-topic {topic}" for topic in topics)
    return (
        f"the catalog keeps {', '.join(topics)}, because endpoints are subscribed; its jobs become dead letters if no "
        f"running replica lists it, so add it to endpoints.topics or run `relay sync {options}`"
    )


def _dropped_topics_text(name: str, topics: Sequence[str]) -> str:
    if name == ALL_ENDPOINTS:
        return f"endpoints no longer receive {', '.join(topics)}"
    return (
        f"{name} no longer subscribes to {', '.join(topics)}; if another service has a destination with the same "
        "name, rename yours and sync that service's configuration again"
    )
