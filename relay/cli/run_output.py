"""Prints the summary of `relay run --until-idle` and determines its exit code."""

import click

from relay.cli.multidb.targets import EXIT_PARTIAL_FAILURE
from relay.cli.output import as_json
from relay.cli.printing import print_notice
from relay.errors import DatabaseUnavailableError, SchemaError
from relay.runtime.until_idle import RunSummary
from relay.text.counts import join_names, pluralize

_END_REASONS = {"idle": "idle", "time_limit": "stopped at the time limit", "signal": "stopped by a signal"}


def report_summary(summary: RunSummary, *, json: bool) -> int:
    """Prints the summary and returns the exit code.

    In a single-database configuration, raises SchemaError or DatabaseUnavailableError if the database was not served.
    """
    click.echo(as_json(summary) if json else _summary_text(summary))
    for unserved in summary.missed:
        if not unserved.database:
            raise (SchemaError if unserved.state == "unusable" else DatabaseUnavailableError)(unserved.why)
        print_notice(f"missed {unserved.database}: {unserved.why}")
    for error in summary.list_faults:
        print_notice(error)
    return EXIT_PARTIAL_FAILURE if summary.missed or summary.list_faults else 0


def _summary_text(summary: RunSummary) -> str:
    optional_counts = {"discarded": summary.discarded, "reclaimed": summary.reclaimed}
    counts = [f"{summary.delivered:,} delivered", pluralize(summary.failed, "failed attempt"), f"{summary.dead:,} dead"]
    counts += [f"{jobs:,} {name}" for name, jobs in optional_counts.items() if jobs]
    held = f"; held back: {join_names(summary.held)}" if summary.held else ""
    return f"{_END_REASONS[summary.ended]} after {summary.duration_s:.1f}s: {', '.join(counts)}{held}"
