"""`relay sync`: applies the configured destinations, endpoint topics and captures to the database."""

from dataclasses import dataclass, replace
from typing import Any

import click

from relay.captures.declared import read_facts
from relay.captures.planning import find_undeclared
from relay.captures.steps import CaptureRequest
from relay.cli import sync_output
from relay.cli.multidb.targets import run_on_all, targets_all
from relay.cli.options import dry_run_option, json_option, skip_unreachable_option
from relay.cli.printing import print_notice
from relay.cli.runner import async_command, current_actor, load_settings, open_database
from relay.config import Settings
from relay.database.connection.pool import Database
from relay.errors import ConfigError
from relay.operator.captures.applying import CaptureApplier
from relay.operator.captures.outcomes import CaptureOutcome, CaptureReport
from relay.operator.destinations.preview import preview_sync
from relay.operator.destinations.registry import NOTHING_TO_SYNC_ERROR, Destinations
from relay.operator.subscriptions.removed_topics import count_removed_topic_jobs
from relay.rules.matching.listing import build_listing

_EXIT_INCOMPLETE = 5


@dataclass(frozen=True, slots=True)
class _Options:
    retire: tuple[str, ...]
    drop_topics: tuple[str, ...]
    inherit: tuple[str, ...]
    drop_captures: tuple[str, ...]
    restore_columns: tuple[str, ...]
    dry_run: bool
    as_json: bool


@click.command()
@click.option(
    "--retire",
    multiple=True,
    metavar="NAME",
    help="Stop routing jobs to a destination that you removed from the configuration.",
)
@click.option(
    "--drop-topic",
    "drop_topics",
    multiple=True,
    metavar="TOPIC",
    help="Remove a topic that you removed from endpoints.topics, even if endpoints subscribe to it.",
)
@click.option(
    "--inherit",
    multiple=True,
    metavar="NAME",
    help="Send a retired destination's undelivered jobs to the new URL that reuses its name.",
)
@click.option(
    "--drop-capture",
    "drop_captures",
    multiple=True,
    metavar="NAME",
    help="Remove a capture that you removed from the configuration.",
)
@click.option(
    "--restore-column",
    "restore_columns",
    multiple=True,
    metavar="CAPTURE:COLUMN",
    help="Send a column again that an earlier change removed from a capture.",
)
@dry_run_option
@skip_unreachable_option
@json_option
@async_command
async def sync(context: click.Context, /, *, skip_unreachable: bool, **given: Any) -> int:
    """Register the configured destinations, and then apply the configured captures.

    Run this command on every deployment. If you start replicas with `relay run --migrate`, run it only to remove a
    topic or destination, or to change or remove a capture. If the configuration has an `endpoints` section, the command
    also updates the catalog of topics that customers can subscribe to.

    Changing a capture locks its table, and needs the table's owner in database.capture_dsn. Without that login, the
    command prints the SQL for the owner and exits with code 5. A missing or busy table only causes a warning.

    The command makes no changes if a previous sync used a higher registry.generation (the rollout number). It also
    makes no changes if running replicas serve one of the destinations with another URL and entirely different topics.

    \b
    Example: relay sync --dry-run
    Example: relay sync --retire old-search
    """
    settings = load_settings(context)
    deployment = _Sync(settings, _Options(**given), is_multidb=targets_all(context, settings))
    code = await run_on_all(
        context, settings, deployment.run, skip_unreachable=skip_unreachable, reject_empty_list=False
    )
    if deployment.unknown_captures:
        # Only a warning, because a renamed capture leaves no record, and the same command must work when it is retried.
        print_notice(f"warning: there is no capture {', '.join(sorted(deployment.unknown_captures))} to remove")
    if unknown := sorted(deployment.unknown_destinations):
        print_notice(f"{', '.join(unknown)}: not retired, because it is not registered in any of the synced databases")
        return code or _EXIT_INCOMPLETE
    return code


class _Sync:
    """One run of the command. The `unknown_*` sets hold the names to remove that no database has known so far."""

    def __init__(self, settings: Settings, options: _Options, *, is_multidb: bool) -> None:
        self._destinations, self._policy = settings.resolved_destinations(), settings.resolved_endpoints()
        self._options, self._is_multidb = options, is_multidb
        self._request = _capture_request(settings, options)
        self._validate(settings)
        self.unknown_destinations = set(options.retire if is_multidb else ())
        self.unknown_captures = set(options.drop_captures)

    def _validate(self, settings: Settings) -> None:
        options = self._options
        if not (self._destinations or self._policy or options.retire or settings.captures or options.drop_captures):
            raise ConfigError(NOTHING_TO_SYNC_ERROR)
        if options.drop_topics and self._policy is None:
            raise ConfigError("--drop-topic needs a configuration with an `endpoints` section")
        if listed := [topic for topic in options.drop_topics if topic in settings.endpoints.topics]:
            raise ConfigError(
                f"{', '.join(listed)}: still configured; remove it from endpoints.topics before you drop it"
            )
        if missing := sorted(set(options.inherit) - {each.name for each in self._destinations}):
            raise ConfigError(f"{', '.join(missing)}: --inherit needs a destination that is in the configuration")

    async def run(self, settings: Settings) -> int:
        """Syncs one database, prints the result and returns the exit code."""
        options = self._options
        async with open_database(settings, wake=not options.dry_run) as database:
            registry = Destinations(database, actor=current_actor())
            arguments: dict[str, Any] = {
                "generation": settings.registry.generation,
                "retire": await self._names_to_retire(registry, settings),
                "endpoints": self._policy,
                "drop_topics": options.drop_topics,
                "inherit": options.inherit,
            }
            if options.dry_run:
                preview = await preview_sync(database, self._destinations, **arguments)
                captures = await self._sync_captures(database, settings)
                sync_output.print_preview(preview, captures, as_json=options.as_json)
                return _EXIT_INCOMPLETE if any(each.is_rejected for each in captures.captures) else 0
            synced = await registry.sync(self._destinations, **arguments)
            listing = build_listing(self._destinations, settings.endpoints.topics)
            synced = replace(synced, waiting=await count_removed_topic_jobs(database, synced.unlisted, listing))
            # A locked destination is not subscribed yet, so it would miss the events of a new capture.
            captures = CaptureReport([], []) if synced.locked else await self._sync_captures(database, settings)
            sync_output.print_result(synced, captures, await registry.served_names(), as_json=options.as_json)
            if synced.locked and (self._request.declared or self._request.drop):
                print_notice("no capture was changed, because their subscribers have to be registered first")
            return _EXIT_INCOMPLETE if synced.locked or any(each.is_failure for each in captures.captures) else 0

    async def _names_to_retire(self, registry: Destinations, settings: Settings) -> tuple[str, ...]:
        if not (self._is_multidb and self._options.retire):
            return self._options.retire
        # Retire only the destinations that this database knows. A newer database may never have had some of them.
        existing = {*settings.destinations, *(entry.name for entry in await registry.registered())}
        self.unknown_destinations -= existing
        return tuple(name for name in self._options.retire if name in existing)

    async def _sync_captures(self, database: Database, settings: Settings) -> CaptureReport:
        facts = await read_facts(database, self._request)
        self.unknown_captures -= {each.topic for each in facts.all_records}
        applier = CaptureApplier(database, settings.database, self._request, sync_output.warn)
        steps = await (applier.preview(facts) if self._options.dry_run else applier.apply(facts))
        return CaptureReport(list(map(CaptureOutcome.from_step, steps)), find_undeclared(self._request, facts))


def _capture_request(settings: Settings, options: _Options) -> CaptureRequest:
    if declared := sorted(settings.captures.keys() & set(options.drop_captures)):
        raise ConfigError(f"{', '.join(declared)}: still configured; remove it from captures before you drop it")
    pairs = []
    for text in options.restore_columns:
        topic, _, column = text.partition(":")
        if topic not in settings.captures or not column:
            raise ConfigError(f"{text}: --restore-column needs a configured capture and a column, such as orders:email")
        pairs.append((topic, column))
    return CaptureRequest(settings.declared_captures(), options.drop_captures, pairs)
