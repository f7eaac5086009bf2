"""The texts of `relay replay`."""

from collections.abc import Sequence

from relay.cli.output import table
from relay.cli.printing import scope_commands
from relay.operator.replay.replays import Plan, Replay
from relay.text.counts import pluralize
from relay.text.escaping import printable
from relay.text.times import format_duration, format_time


def plan_text(plan: Plan, rate_per_s: float) -> str:
    """What a replay would send."""
    return (
        f"{pluralize(plan.jobs, 'job')} of {pluralize(plan.entities, 'entity', 'entities')} would be sent to "
        f"{plan.destination} again, delivered from {format_time(plan.first_at)} to {format_time(plan.last_at)} "
        f"(retention keeps jobs since {format_time(plan.kept_since)}); at {rate_per_s:.15g} per second this takes about "
        f"{format_duration(plan.jobs / rate_per_s)}"
    )


def replay_text(replay: Replay) -> str:
    """The progress of a replay."""
    text = f"replay {replay.id} to {replay.destination} is {replay.state}: {pluralize(replay.jobs, 'job')}"
    text += f", {replay.delivered} delivered again, {replay.dead} dead"
    return text if replay.ended_at else scope_commands(f"{text}; `relay replay show {replay.id}` shows its progress")


def replays_text(replays: Sequence[Replay]) -> str:
    """The table of `relay replay list`."""
    head = ("ID", "DESTINATION", "STATE", "JOBS", "DELIVERED", "DEAD", "STARTED", "WHO", "WHY")
    rows = [
        (
            str(each.id),
            each.destination,
            each.state,
            str(each.jobs),
            str(each.delivered),
            str(each.dead),
            format_time(each.started_at),
            printable(each.actor),
            printable(each.why or "-"),
        )
        for each in replays
    ]
    return "\n".join(table([head, *rows])) if replays else "no replays"
