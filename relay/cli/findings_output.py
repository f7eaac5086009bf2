"""Formats the findings for `relay status`."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import click

from relay.model.finding import REPLICA_CODES, Finding, sort_by_severity
from relay.text.counts import join_names
from relay.text.escaping import printable
from relay.text.times import format_time

_SHOWN = 20


def findings_lines(findings: Sequence[Finding]) -> list[str]:
    """Four lines for each of the first findings; nothing without a finding."""
    return _block([_lines(each, each.subject) for each in findings[:_SHOWN]], len(findings))


def merged_findings_lines(by_database: Mapping[str, Sequence[Finding]]) -> list[str]:
    """The same for several databases. A finding that has the same remedy in several of them is shown once."""
    groups: dict[tuple[str, str, str], dict[str, Finding]] = {}
    for name, findings in by_database.items():
        for each in findings:
            key = each.code, "" if each.subject == name else each.subject, each.remedy
            groups.setdefault(key, {}).setdefault(name, each)
    by_first = {next(iter(group.values())): group for group in groups.values()}
    return _block([_merged(first, by_first[first]) for first in sort_by_severity(by_first)[:_SHOWN]], len(by_first))


def _merged(first: Finding, group: Mapping[str, Finding]) -> list[str]:
    names = [name for name in group if name]
    if not names or first.code in REPLICA_CODES:
        return _lines(first, first.subject)
    about = join_names(names, 3) if first.subject == names[0] else f"{first.subject} in {join_names(names, 3)}"
    if any(each.cause != first.cause for each in group.values()):
        first = replace(first, cause=f"in {names[0]}, {first.cause}")
    if names[1:]:
        first = replace(first, headline=f"in {names[0]}, {first.headline}")  # its size is that of one database
    # Without --database, a resume would also end the pauses of other databases.
    return _lines(first.in_database("NAME" if names[1:] else names[0]), about)


def _lines(each: Finding, about: str) -> list[str]:
    since = f", since {format_time(each.since)}" if each.since else ""
    colour = "red" if each.level == "critical" else "yellow"
    head = click.style(printable(f"{each.level} {each.code}: {about}"), fg=colour, bold=True)
    return [
        head + since,
        f"  {printable(each.headline)}",
        f"  cause:  {printable(each.cause)}",
        f"  remedy: {printable(each.remedy)}",
    ]


def _block(blocks: Sequence[list[str]], total: int) -> list[str]:
    more = [f"{total - len(blocks):,} more findings; use --json to see all"] if total > len(blocks) else []
    return [*(line for each in blocks for line in each), *more]
