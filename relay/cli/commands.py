"""The table of top-level commands, in the order of `relay --help`. Each command's module is imported lazily."""

import importlib
import inspect
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import click

from relay.cli import lazy_imports
lazy from relay.cli.options import database_option

CONFIG_HELP = "Configuration file. Accepted before or after the command.  [default: $RELAY_CONFIG, ./relay.yaml]"


class CommandEntry(NamedTuple):
    """Describes a top-level command without importing it.

    `import_path` is MODULE:NAME, relative to `relay.cli`. `summary` is the command's line in `relay --help`.
    `takes_database` is whether the command accepts --database. A command that `is_long_running` imports its code at
    startup, because a later import would block its event loop, and could load files that an upgrade has replaced.
    """

    import_path: str
    summary: str
    takes_database: bool = True
    is_long_running: bool = False


SECTIONS: Mapping[str, Mapping[str, CommandEntry]] = {
    "Common commands": {
        "migrate": CommandEntry("deploy:migrate", "Create or upgrade the database schema."),
        "sync": CommandEntry("sync:sync", "Register the configured destinations and captures."),
        "check": CommandEntry("check:check", "Check the configuration and database for problems."),
        "run": CommandEntry(
            "serve:run",
            "Start a relay process (a replica) that delivers jobs.",
            takes_database=False,
            is_long_running=True,
        ),
        "status": CommandEntry("observe:status", "Show backlogs, failures and suggested fixes."),
        "job": CommandEntry("job:job", "List, inspect, retry, cancel or erase jobs."),
        "dead": CommandEntry("dead:dead", "Manage failed jobs in the dead-letter queue."),
        "timer": CommandEntry("timers:timer", "List and cancel timers (scheduled events)."),
        "capture": CommandEntry("captures:capture", "Send events when table rows change (change data capture)."),
    },
    "Testing and debugging": {
        "demo": CommandEntry(
            "demo:demo",
            "Run a self-contained demo with a temporary database.",
            takes_database=False,
            is_long_running=True,
        ),
        "listen": CommandEntry(
            "listen:listen",
            "Run a local webhook receiver that prints requests.",
            takes_database=False,
            is_long_running=True,
        ),
        "ping": CommandEntry("destination:ping", "Send a signed test request to a destination."),
        "ping-job": CommandEntry("ping_job:ping_job", "Insert a test job and wait for a replica to deliver it."),
        "tail": CommandEntry("observe:tail", "Stream the results of delivery attempts.", is_long_running=True),
        "try-filter": CommandEntry("try_filter:filter_trial", "Test a payload filter against recent jobs."),
        "try-request": CommandEntry("try_request:request_trial", "Preview the HTTP requests for recent jobs."),
    },
    "Operations": {
        "pause": CommandEntry("destination:pause", "Pause deliveries to a destination."),
        "resume": CommandEntry("destination:resume", "Resume deliveries to a destination."),
        "route": CommandEntry("route:route", "Route jobs that had no subscriber when they were inserted."),
        "replay": CommandEntry("replay.commands:replay", "Resend jobs that were already delivered."),
        "backfill": CommandEntry("replay.backfill:backfill", "Copy past jobs from another destination to a new one."),
        "check-served": CommandEntry("check_served:check_served", "Warn about destinations that no replica serves."),
        "operations": CommandEntry("observe:operations", "Show the audit log."),
        "compression": CommandEntry("compression:compression", "Show, enable or disable payload compression."),
    },
    "Customer webhooks": {
        "endpoint": CommandEntry("endpoints:endpoint", "Manage your customers' webhook endpoints."),
        "portal": CommandEntry(
            "serve:portal", "Serve the self-service customer portal.", takes_database=False, is_long_running=True
        ),
        "export-topics": CommandEntry(
            "export_topics:export_topics", "Print the topic catalog as an OpenAPI document.", takes_database=False
        ),
    },
    "After a restore": {
        "advance-ids": CommandEntry("ids:advance_ids", "Advance the job id sequence so that ids are not reused."),
        "disarm-copy": CommandEntry("disarm:disarm_copy", "Empty the outbox in a copy of a production database."),
    },
}
ENTRIES = {name: entry for section in SECTIONS.values() for name, entry in section.items()}


class LazyCommands(Mapping[str, click.Command]):
    """Maps command names to click commands, importing each command on first access."""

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
    """Returns a hidden --config option for a subcommand, so that it is also accepted after the command name."""

    def store_config(context: click.Context, _: click.Parameter, config: Path | None) -> None:
        if config is not None:
            context.obj = config

    path_type = click.Path(path_type=Path)
    return click.Option(
        ["--config", "-c"], type=path_type, expose_value=False, callback=store_config, hidden=True, help=CONFIG_HELP
    )


def _load(entry: CommandEntry) -> click.Command:
    if entry.is_long_running:
        lazy_imports.disable()
    module, _, name = entry.import_path.partition(":")
    command: click.Command = getattr(importlib.import_module(f"relay.cli.{module}"), name)
    _add_common_options(command, takes_database=entry.takes_database)
    command.short_help = entry.summary
    return command


def _add_common_options(command: click.Command, *, takes_database: bool) -> None:
    """Adds --config, --database and the short help to `command` and, recursively, to its subcommands."""
    command.params.append(config_option())
    if takes_database and (not isinstance(command, click.Group) or command.invoke_without_command):
        database_option(command)
    # click truncates a default short help to one line, but wraps a short help that is set explicitly.
    command.short_help = " ".join(inspect.cleandoc(command.help or "").partition("\n\n")[0].split())
    for subcommand in command.commands.values() if isinstance(command, click.Group) else ():
        _add_common_options(subcommand, takes_database=takes_database)
