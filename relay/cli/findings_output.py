"""Formats findings (diagnosed problems, each with a cause and a remedy) for `relay status`."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import click

from relay.model.finding import REPLICA_CODES, Finding, sort_by_severity
from relay.text.counts import join_names
from relay.text.escaping import printable
from relay.text.times import format_time

_MAX_FINDINGS = 20


def findings_lines(findings: Sequence[Finding]) -> list[str]:
    """Formats up to `_MAX_FINDINGS` findings as four lines each, and notes how many were omitted."""
    return _join_blocks(
        [_finding_lines(finding, finding.subject) for finding in findings[:_MAX_FINDINGS]], len(findings)
    )


def merged_findings_lines(by_database: Mapping[str, Sequence[Finding]]) -> list[str]:
    """Formats the findings of multiple databases. Findings with the same code, subject and remedy are shown once."""
    groups: dict[tuple[str, str, str], dict[str, Finding]] = {}
    for name, findings in by_database.items():
        for finding in findings:
            key = finding.code, "" if finding.subject == name else finding.subject, finding.remedy
            groups.setdefault(key, {}).setdefault(name, finding)
    groups_by_first = {next(iter(group.values())): group for group in groups.values()}
    return _join_blocks(
        [_group_lines(first, groups_by_first[first]) for first in sort_by_severity(groups_by_first)[:_MAX_FINDINGS]],
        len(groups_by_first),
    )


def _group_lines(first: Finding, group: Mapping[str, Finding]) -> list[str]:
    names = [name for name in group if name]
    if not names or first.code in REPLICA_CODES:
        return _finding_lines(first, first.subject)
    subject = join_names(names, 3) if first.subject == names[0] else f"{first.subject} in {join_names(names, 3)}"
    if any(finding.cause != first.cause for finding in group.values()):
        first = replace(first, cause=f"in {names[0]}, {first.cause}")
    if names[1:]:
        first = replace(first, headline=f"in {names[0]}, {first.headline}")  # counts are for that database only
    # Always add --database to the suggested command. Without it, `relay resume` would keep the database's own pause.
    return _finding_lines(first.in_database("NAME" if names[1:] else names[0]), subject)


def _finding_lines(finding: Finding, subject: str) -> list[str]:
    since = f", since {format_time(finding.since)}" if finding.since else ""
    color = "red" if finding.level == "critical" else "yellow"
    heading = click.style(printable(f"{finding.level} {finding.code}: {subject}"), fg=color, bold=True)
    return [
        heading + since,
        f"  {printable(finding.headline)}",
        f"  cause:  {printable(finding.cause)}",
        f"  remedy: {printable(finding.remedy)}",
    ]


def _join_blocks(blocks: Sequence[list[str]], total: int) -> list[str]:
    more = [f"{total - len(blocks):,} more findings; use --json to see all"] if total > len(blocks) else []
    return [*(line for block in blocks for line in block), *more]
