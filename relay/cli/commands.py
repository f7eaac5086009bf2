"""The commands in the order of `relay --help`. The module of each is imported only when it is used."""

import importlib
import inspect
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import click

CONFIG_HELP = "Configuration file. Accepted before or after the command.  [default: $RELAY_CONFIG, ./relay.yaml]"


class CommandEntry(NamedTuple):
    """Where a command is, as MODULE:NAME below `relay.cli`; its line in the help; and whether it has --database."""

    import_path: str
    summary: str
    takes_database: bool = True


SECTIONS: Mapping[str, Mapping[str, CommandEntry]] = {
    "Common commands": {
        "migrate": CommandEntry("deploy:migrate", "Create or upgrade the database schema."),
        "sync": CommandEntry("deploy:sync", "Register the configured destinations and their topics."),
        "check": CommandEntry("check:check", "Check the configuration and database for problems."),
        "run": CommandEntry("serve:run", "Start a relay process (a replica) that delivers jobs.", takes_database=False),
        "status": CommandEntry("observe:status", "Show backlogs, failures and suggested fixes."),
        "job": CommandEntry("job:job", "List, inspect, retry, cancel or erase jobs."),
        "dead": CommandEntry("dead:dead", "Manage failed jobs in the dead-letter queue."),
        "timer": CommandEntry("timers:timer", "List and cancel timers (scheduled events)."),
        "capture": CommandEntry("captures:capture", "Send events when table rows change (change data capture)."),
    },
    "Testing and debugging": {
        "demo": CommandEntry("demo:demo", "Run a self-contained demo with a temporary database.", takes_database=False),
        "listen": CommandEntry(
            "listen:listen", "Run a local webhook receiver that prints requests.", takes_database=False
        ),
        "ping": CommandEntry("destination:ping", "Send a signed test request to a destination."),
        "tail": CommandEntry("observe:tail", "Stream the results of delivery attempts."),
        "try-filter": CommandEntry("try_filter:filter_trial", "Test a payload filter against recent jobs."),
        "try-request": CommandEntry("try_request:request_trial", "Preview the HTTP requests for recent jobs."),
    },
    "Operations": {
        "pause": CommandEntry("destination:pause", "Pause deliveries to a destination."),
        "resume": CommandEntry("destination:resume", "Resume deliveries to a destination."),
        "route": CommandEntry("route:route", "Route jobs that had no subscriber when they were inserted."),
        "replay": CommandEntry("replay.commands:replay", "Resend jobs that were already delivered."),
        "backfill": CommandEntry("replay.backfill:backfill", "Copy past jobs from another destination to a new one."),
        "operations": CommandEntry("observe:operations", "Show the audit log."),
    },
    "Customer webhooks": {
        "endpoint": CommandEntry("endpoints:endpoint", "Manage your customers' webhook endpoints."),
        "portal": CommandEntry("serve:portal", "Serve the self-service customer portal.", takes_database=False),
    },
    "After a restore": {
        "advance-ids": CommandEntry("ids:advance_ids", "Advance the job id sequence so that ids are not reused."),
        "disarm-copy": CommandEntry("disarm:disarm_copy", "Empty the outbox in a copy of a production database."),
    },
}
ENTRIES = {name: entry for section in SECTIONS.values() for name, entry in section.items()}


class LazyCommands(Mapping[str, click.Command]):
    """The commands by name."""

    def __init__(self) -> None:
        self._loaded: dict[str, click.Command] = {}

    def __getitem__(self, name: str) -> click.Command:
        if name not in self._loaded:
            self._loaded[name] = _load(ENTRIES[name])
        return self._loaded[name]

    def __iter__(self) -> Iterator[str]:
        return iter(ENTRIES)

    def __len__(self) -> int:
        return len(ENTRIES)


def config_option() -> click.Option:
    """Returns `--config` for a command below `relay`, since people type it there too."""

    def take(context: click.Context, _: click.Parameter, config: Path | None) -> None:
        if config is not None:
            context.obj = config

    kind = click.Path(path_type=Path)
    return click.Option(["--config", "-c"], type=kind, expose_value=False, callback=take, hidden=True, help=CONFIG_HELP)


def _load(entry: CommandEntry) -> click.Command:
    module, _, name = entry.import_path.partition(":")
    command: click.Command = getattr(importlib.import_module(f"relay.cli.{module}"), name)
    _complete(command, takes_database=entry.takes_database)
    command.short_help = entry.summary
    return command


def _complete(command: click.Command, *, takes_database: bool) -> None:
    """Adds what all commands have to `command` and those below it."""
    from relay.cli.options import database_option  # noqa: PLC0415 - it needs the configuration

    command.params.append(config_option())
    if takes_database and (not isinstance(command, click.Group) or command.invoke_without_command):
        database_option(command)
    # click would cut the summary off at the end of the line, but wraps one that is set.
    command.short_help = " ".join(inspect.cleandoc(command.help or "").partition("\n\n")[0].split())
    for each in command.commands.values() if isinstance(command, click.Group) else ():
        _complete(each, takes_database=takes_database)
