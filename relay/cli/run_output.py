"""The summary of `relay run --until-idle`, and its exit code."""

import click

from relay.cli.multidb.targets import EXIT_PARTIAL_FAILURE
from relay.cli.output import as_json
from relay.cli.printing import print_notice
from relay.errors import DatabaseUnavailableError, SchemaError
from relay.runtime.until_idle import RunSummary
from relay.text.counts import join_names, pluralize

_ENDINGS = {"idle": "idle", "time_limit": "stopped at the time limit", "signal": "stopped by a signal"}


def report_summary(summary: RunSummary, *, json: bool) -> int:
    """Prints the summary, and returns the exit code. Raises the error of a single database that was missed."""
    click.echo(as_json(summary) if json else _text(summary))
    for each in summary.missed:
        if not each.database:
            raise (SchemaError if each.state == "unusable" else DatabaseUnavailableError)(each.why)
        print_notice(f"missed {each.database}: {each.why}")
    for fault in summary.list_faults:
        print_notice(fault)
    return EXIT_PARTIAL_FAILURE if summary.missed or summary.list_faults else 0


def _text(summary: RunSummary) -> str:
    rare = {"discarded": summary.discarded, "reclaimed": summary.reclaimed}
    counts = [f"{summary.delivered:,} delivered", pluralize(summary.failed, "failed attempt"), f"{summary.dead:,} dead"]
    counts += [f"{jobs:,} {name}" for name, jobs in rare.items() if jobs]
    held = f"; held back: {join_names(summary.held)}" if summary.held else ""
    return f"{_ENDINGS[summary.ended]} after {summary.duration_s:.1f}s: {', '.join(counts)}{held}"
