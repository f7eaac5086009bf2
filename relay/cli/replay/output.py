"""Formats the results of the `relay replay` commands as human-readable text."""

from collections.abc import Sequence

from relay.cli.output import table
from relay.cli.printing import scope_commands
from relay.operator.replay.replays import Plan, Replay
from relay.text.counts import pluralize
from relay.text.escaping import printable
from relay.text.times import format_duration, format_time


def plan_text(plan: Plan, rate_per_s: float, *, force: bool) -> str:
    """Describes the jobs that a replay would send, and estimates how long it would take at `rate_per_s`."""
    later = f", including {pluralize(plan.later_jobs, 'later job')} after the selected ones," if plan.later_jobs else ""
    added = "" if force or not plan.entities else "; jobs that are delivered to these entities meanwhile are added"
    return (
        f"{pluralize(plan.jobs, 'job')} of {pluralize(plan.entities, 'entity', 'entities')}{later} would be sent to "
        f"{plan.destination} again, delivered from {format_time(plan.first_at)} to {format_time(plan.last_at)} "
        f"(retention keeps jobs since {format_time(plan.kept_since)}); at {rate_per_s:.15g} per second this takes "
        f"about {format_duration(plan.jobs / rate_per_s)}{added}"
    )


def replay_text(replay: Replay) -> str:
    """Formats a replay's state and progress as one line."""
    text = f"replay {replay.id} to {replay.destination} is {replay.state}: {pluralize(replay.jobs, 'job')}"
    text += f", {replay.delivered} delivered again, {replay.dead} dead"
    text += f", {replay.refused_jobs} refused as duplicates" if replay.refused_jobs else ""
    text += f", {replay.skipped} skipped" if replay.skipped else ""
    if replay.finishing:
        text += f"; {pluralize(replay.finishing, 'job')} will still be sent to finish the entities that have begun"
    return text if replay.ended_at else scope_commands(f"{text}; `relay replay show {replay.id}` shows its progress")


def replays_text(replays: Sequence[Replay]) -> str:
    """Formats replays as the table that `relay replay list` prints."""
    header = ("ID", "DESTINATION", "STATE", "JOBS", "DELIVERED", "DEAD", "STARTED", "WHO", "WHY")
    rows = [
        (
            str(replay.id),
            replay.destination,
            replay.state,
            str(replay.jobs),
            f"{replay.delivered} ({replay.refused_jobs} refused)" if replay.refused_jobs else str(replay.delivered),
            str(replay.dead),
            format_time(replay.started_at),
            printable(replay.actor),
            printable(replay.why or "-"),
        )
        for replay in replays
    ]
    return "\n".join(table([header, *rows])) if replays else "no replays"
