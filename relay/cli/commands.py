"""The commands in the order of `relay --help`. The module of each is imported only when it is used."""

import importlib
import inspect
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import click

CONFIG_HELP = "Configuration file; also after the command.  [default: $RELAY_CONFIG, ./relay.yaml]"


class Entry(NamedTuple):
    """Where a command is, as MODULE:NAME below `relay.cli`; its line in the help; and whether it has --database."""

    place: str
    summary: str
    takes_database: bool = True


SECTIONS: Mapping[str, Mapping[str, Entry]] = {
    "Everyday commands": {
        "migrate": Entry("deploy:migrate", "Create or upgrade the schema in the database."),
        "sync": Entry("deploy:sync", "Register the configured destinations and their topics."),
        "check": Entry("check:check", "Find what would keep a replica from working."),
        "run": Entry("serve:run", "Deliver jobs until SIGTERM, or until idle.", takes_database=False),
        "status": Entry("observe:status", "Show what waits, what fails, and what to do."),
        "job": Entry("job:job", "List and show jobs; cancel, retry or erase them."),
        "dead": Entry("dead:dead", "List, show, redrive and discard dead letters."),
        "timer": Entry("timers:timer", "List and cancel timers."),
        "capture": Entry("captures:capture", "Let tables send an event for each change of a row."),
    },
    "Try and debug": {
        "demo": Entry("demo:demo", "Run a shop, a receiver and two replicas.", takes_database=False),
        "listen": Entry("listen:listen", "Receive, verify and print deliveries on this machine.", takes_database=False),
        "ping": Entry("destination:ping", "Send a destination a signed test delivery."),
        "tail": Entry("observe:tail", "Follow attempts as they end."),
        "try-filter": Entry("filter_trial:filter_trial", "Say which recent jobs a filter would let through."),
        "try-request": Entry("request_trial:request_trial", "Show the requests that recent jobs would get."),
    },
    "Operate": {
        "pause": Entry("destination:pause", "Stop sending to a destination."),
        "resume": Entry("destination:resume", "Send to a destination again."),
        "route": Entry("route:route", "Route unrouted jobs to the subscribers of their topics."),
        "replay": Entry("replay.commands:replay", "Send delivered jobs again."),
        "backfill": Entry("replay.backfill:backfill", "Give a new destination the jobs that another one got."),
        "operations": Entry("observe:operations", "List who did what, newest first."),
    },
    "Webhooks for your customers": {
        "endpoint": Entry("endpoints:endpoint", "Manage the webhooks that tenants own."),
        "portal": Entry("serve:portal", "Serve the customers' portal.", takes_database=False),
    },
    "After a restore": {
        "advance-ids": Entry("ids:advance_ids", "Move job ids past those that receivers have seen."),
        "disarm-copy": Entry("disarm:disarm_copy", "Empty the outbox in a copy of production."),
    },
}
ENTRIES = {name: entry for section in SECTIONS.values() for name, entry in section.items()}


class Commands(Mapping[str, click.Command]):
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


def _load(entry: Entry) -> click.Command:
    module, _, name = entry.place.partition(":")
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
