"""The summary of `relay run --until-idle`, and its exit code."""

import click

from relay.cli.databases.choice import MISSED
from relay.cli.output import as_json
from relay.cli.voice import remark
from relay.errors import DatabaseUnavailableError, SchemaError
from relay.runtime.until_idle import Summary
from relay.text.counts import counted, some_of

_ENDINGS = {"idle": "idle", "time_limit": "stopped at the time limit", "signal": "stopped by a signal"}


def conclude(summary: Summary, *, json: bool) -> int:
    """Prints the summary, and returns the exit code. Raises the error of a single database that was missed."""
    click.echo(as_json(summary) if json else _text(summary))
    for each in summary.missed:
        if not each.database:
            raise (SchemaError if each.state == "unusable" else DatabaseUnavailableError)(each.why)
        remark(f"missed {each.database}: {each.why}")
    for fault in summary.list_faults:
        remark(fault)
    return MISSED if summary.missed or summary.list_faults else 0


def _text(summary: Summary) -> str:
    rare = {"discarded": summary.discarded, "reclaimed": summary.reclaimed}
    counts = [f"{summary.delivered:,} delivered", counted(summary.failed, "failed attempt"), f"{summary.dead:,} dead"]
    counts += [f"{jobs:,} {name}" for name, jobs in rare.items() if jobs]
    held = f"; held back: {some_of(summary.held)}" if summary.held else ""
    return f"{_ENDINGS[summary.ended]} after {summary.duration_s:.1f}s: {', '.join(counts)}{held}"
