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

#: Ends the help of each command that sends a job again. Click does not wrap a paragraph that starts with `\b`.
SEND_AGAIN_EPILOG = "\b\nTo choose a command, see docs/operate/README.md#send-a-job-again"


class _LimitType(click.IntRange):
    """The type of --limit: any positive integer, clamped to PostgreSQL's maximum bigint."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        return min(int(super().convert(value, param, ctx)), MAX_ID)


class _JobIdType(click.IntRange):
    """A job id, with an optional leading `#`."""

    name = "job id"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        value = str(value).removeprefix("#")
        return int(super().convert(value, param, ctx))


LIMIT = _LimitType(min=1)
JOB_ID = _JobIdType(1, MAX_ID)

ids_argument = click.argument("ids", metavar="[ID]...", nargs=-1, type=JOB_ID)


def add_options(*options: Option) -> Option:
    """Returns a single decorator that adds `options` to a command in the given order."""
    return lambda command: functools.reduce(lambda decorated, option: option(decorated), reversed(options), command)


def not_blank(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """An option callback that rejects an empty or blank value, which usually comes from an unset shell variable."""
    if value is not None and not value.strip():
        raise click.BadParameter("must not be empty", context, parameter)
    return value


def _time_callback(
    context: click.Context, parameter: click.Parameter, value: str | None
) -> datetime | timedelta | None:
    try:
        return None if value is None else parse_time(value, end=parameter.name == "until")
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from error


def duration_callback(context: click.Context, parameter: click.Parameter, value: str | None) -> float | None:
    """An option callback that converts a duration such as `30m` to seconds. Raises BadParameter if it is invalid."""
    try:
        return None if value is None else parse_duration(value)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from error


def _store_database_name(context: click.Context, parameter: click.Parameter, name: str | None) -> None:
    if name is None:
        return
    if not NAME_PATTERN.fullmatch(name):
        # The error omits the value, which could be a connection string that contains a password.
        raise click.BadParameter("expected a name from the databases section, such as north", context, parameter)
    context.meta[DATABASE_META_KEY] = name


complete_destination = NameCompleter(("destinations",))
database_option = click.option(
    "--database",
    metavar="NAME",
    expose_value=False,
    callback=_store_database_name,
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


def discard_reason_option(reasons: tuple[DiscardReason, ...], help_text: str) -> Option:
    """Returns the --discard-reason option, with `reasons` as its choices and `help_text` as its help."""
    return click.option("--discard-reason", type=click.Choice(reasons), help=help_text)


def since_option(event: str) -> Option:
    """Returns the --since option. `event` is the verb in its help text, as in "Select jobs inserted at or after"."""
    return click.option(
        "--since",
        metavar="TIME",
        callback=_time_callback,
        help=f"Select jobs {event} at or after TIME: an ISO 8601 timestamp (UTC by default) or an age such as 2h.",
    )


def until_option(event: str) -> Option:
    """Returns the --until option. See `since_option` for `event`."""
    return click.option(
        "--until",
        metavar="TIME",
        callback=_time_callback,
        help=f"Select jobs {event} at or before TIME. A date includes the entire day.",
    )


def filter_options(event: str) -> tuple[Option, ...]:
    """Returns the options that filter jobs. `event`, such as "inserted", is used in the help of --since and --until."""
    return (
        destination_option,
        topic_option,
        click.option("--entity", "entity_key", metavar="KEY", help="Filter by entity key."),
        since_option(event),
        until_option(event),
    )


def bulk_options(selected: str) -> tuple[Option, ...]:
    """Returns the options of a bulk command. `selected` tells which jobs --limit selects."""
    return (click.option("--limit", type=LIMIT, help=f"Maximum number of jobs to select, {selected}."), *_BULK_OPTIONS)


_BULK_OPTIONS = (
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
