"""Arguments and options that several commands share."""

import functools
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any

import click

from relay.cli.name_completion import NameCompleter
from relay.cli.runner import DATABASE_META_KEY, current_actor
from relay.model.delivery import MAX_ID
from relay.model.discard import DiscardReason
from relay.model.multidb import NAME_PATTERN
from relay.text.times import parse_duration, parse_time

Option = Callable[[Any], Any]


class _Limit(click.IntRange):
    """Any positive number. One beyond PostgreSQL's bigint is lowered, which selects the same rows."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        return min(int(super().convert(value, param, ctx)), MAX_ID)


LIMIT = _Limit(min=1)
JOB_ID = click.IntRange(1, MAX_ID)
JOB_ID.name = "job id"

ids_argument = click.argument("ids", metavar="[ID]...", nargs=-1, type=JOB_ID)


def add_options(*options: Option) -> Option:
    """One decorator that adds these options to a command, in this order."""
    return lambda command: functools.reduce(lambda done, option: option(done), reversed(options), command)


def not_blank(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """Raises BadParameter for blank text, such as a script's unset variable."""
    if value is not None and not value.strip():
        raise click.BadParameter("must not be empty", context, parameter)
    return value


def _time(context: click.Context, parameter: click.Parameter, value: str | None) -> datetime | timedelta | None:
    try:
        return None if value is None else parse_time(value, end=parameter.name == "until")
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from error


def duration_callback(context: click.Context, parameter: click.Parameter, value: str | None) -> float | None:
    """Returns a duration in seconds. Raises BadParameter."""
    try:
        return None if value is None else parse_duration(value)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from error


def _choose_database(context: click.Context, parameter: click.Parameter, name: str | None) -> None:
    if name is None:
        return
    if not NAME_PATTERN.fullmatch(name):
        # The value is not repeated: it may be a connection string with its password.
        raise click.BadParameter("expected a name from the databases section, such as north", context, parameter)
    context.meta[DATABASE_META_KEY] = name


complete_destination = NameCompleter(("destinations",))
database_option = click.option(
    "--database",
    metavar="NAME",
    expose_value=False,
    callback=_choose_database,
    shell_complete=NameCompleter(("databases", "named")),
    help="Database to use when multiple databases are configured.",
)
skip_unreachable_option = click.option(
    "--skip-unreachable",
    is_flag=True,
    help="With multiple databases, report and skip unreachable databases instead of failing.",
)
destination_argument = click.argument("destination", shell_complete=complete_destination)
destination_option = click.option(
    "--destination", metavar="NAME", shell_complete=complete_destination, help="Limit the command to this destination."
)
topic_option = click.option("--topic", metavar="TOPIC", help="Filter by topic, or by a pattern such as `order.*`.")
tenant_option = click.option("--tenant", metavar="TENANT", callback=not_blank, help="Filter by tenant.")
error_option = click.option(
    "--error",
    metavar="TEXT",
    callback=not_blank,
    help="Select jobs whose last error contains TEXT in its class or detail.",
)
dry_run_option = click.option("--dry-run", is_flag=True, help="Preview the result without making changes.")
by_option = click.option(
    "--by",
    metavar="NAME",
    default=current_actor,
    show_default="USER@HOST",
    callback=not_blank,
    help="User name to record in the audit log.",
)
yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
why_option = click.option("--why", metavar="TEXT", help="Reason to record in the audit log.")
json_option = click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line.")


def discard_reason_option(reasons: tuple[DiscardReason, ...], effect: str) -> Option:
    """The option --discard-reason; `effect` is its help."""
    return click.option("--discard-reason", type=click.Choice(reasons), help=effect)


def since_option(event: str) -> Option:
    """The option --since, which bounds the time of `event`."""
    return click.option(
        "--since",
        metavar="TIME",
        callback=_time,
        help=f"Select jobs {event} at or after TIME: an ISO 8601 timestamp (UTC by default) or an age such as 2h.",
    )


def filter_options(event: str) -> tuple[Option, ...]:
    """The options that select jobs; --since and --until bound the time of `event`, such as "inserted"."""
    return (
        destination_option,
        topic_option,
        click.option("--entity", "entity_key", metavar="KEY", help="Filter by entity key."),
        since_option(event),
        click.option(
            "--until",
            metavar="TIME",
            callback=_time,
            help=f"Select jobs {event} at or before TIME. A date includes the entire day.",
        ),
    )


BULK_OPTIONS = (
    click.option("--limit", type=LIMIT, help="Maximum number of jobs to select."),
    click.option(
        "--rate",
        "rate_per_s",
        type=click.FloatRange(min=0, min_open=True),
        help="Maximum number of jobs to process per second.",
    ),
    dry_run_option,
    yes_option,
    by_option,
    why_option,
)
