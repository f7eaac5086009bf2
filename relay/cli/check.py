"""`relay check`: runs the configuration and database checks and prints their results."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, replace
from typing import Literal

import click

from relay.cli import output
from relay.cli.multidb.targets import (
    EXIT_PARTIAL_FAILURE,
    group_by_value,
    run_per_database,
    select_database,
    targets_all,
)
from relay.cli.options import json_option
from relay.cli.printing import OUTPUT_CONTEXT, scope_commands
from relay.cli.runner import DATABASE_META_KEY, async_command, load_settings, unblock_signals
from relay.config import Settings, load
from relay.errors import ConfigError
from relay.model.destination import Destination
from relay.multidb.fan_out import Failed
from relay.operator.check.citus import CitusChecker
from relay.operator.check.configuration import check_configuration, config_error_results
from relay.operator.check.database import REACHABLE, check_database
from relay.operator.check.identities import check_identities
from relay.operator.check.offline import check_offline
from relay.operator.check.topic_schemas import check_topic_schemas
from relay.operator.check_result import CheckResult
from relay.operator.endpoints.proxy_check import check_proxy
from relay.operator.multidb.check import CrossDatabaseCheck, results_by_database
from relay.operator.multidb.wake_check import check_wake
from relay.text.commands import scope_to_database, scope_to_databases, suggests_command
from relay.text.counts import join_names

_LEVELS = ("ok", "warning", "fault")


@click.command()
@click.option(
    "--schema", is_flag=True, help="Also check for schema drift by comparing the outbox schema with the migrations."
)
@click.option(
    "--offline", is_flag=True, help="Check only the configuration file, without a database, network or secrets."
)
@json_option
@click.pass_context
def check(context: click.Context, *, schema: bool, offline: bool, as_json: bool) -> None:
    """Check the configuration and database for problems, and suggest fixes.

    The checks cover the configuration, database connection, schema, privileges, clocks and LISTEN/NOTIFY. The command
    also verifies that the running replicas serve every registered destination, and fetches credentials for each
    destination that uses a cloud identity. It validates each topic's JSON Schema and example.

    The output includes the problems (findings) that `relay status` reports. With --json, they are in the `findings`
    key.

    Exits with code 1 if a check fails, for example if a template makes every job of a topic unsendable. Warnings, such
    as a receiver outage, do not affect the exit code.

    With --offline, the command validates the file, compares templates and filters with the columns in `captures`, and
    lists what it could not check. Use it for pull requests.

    With multiple databases, the command checks every database, the database list and each server's connection limit. It
    also looks for duplicate idempotency keys among the databases' most recent jobs.

    \b
    Example: relay check --json | jq -r 'select(.level != "ok") | .sentence'
    """
    if not offline:
        _check_online(schema=schema, as_json=as_json)
    elif schema or DATABASE_META_KEY in context.meta:
        raise click.UsageError(
            "--offline connects to no database, so it cannot be combined with --schema or --database"
        )
    else:
        context.exit(_check_offline(context, as_json=as_json))


def _check_offline(context: click.Context, *, as_json: bool) -> int:
    """Runs without an event loop, which would open a pair of sockets."""
    unblock_signals()
    try:
        settings = load(context.obj, offline=True)
    except ConfigError as error:
        return _print_results(config_error_results(error), as_json=as_json)
    return _print_results(check_offline(settings), as_json=as_json, null_database=settings.databases.is_present)


@async_command
async def _check_online(context: click.Context, *, schema: bool, as_json: bool) -> int:
    try:
        settings = load_settings(context)
    except ConfigError as error:
        return _print_results(config_error_results(error), as_json=as_json)
    results, destinations = check_configuration(settings)
    results += check_topic_schemas(settings)
    results += await check_identities(destinations)
    results += await check_proxy(settings)
    results += await check_wake(settings)
    if targets_all(context, settings):
        code = _print_results(results, as_json=as_json, null_database=True)
        return await _check_all(context, settings, destinations, schema=schema, as_json=as_json) or code
    settings = await select_database(context, settings)
    code = _print_results(results, as_json=as_json)
    citus = CitusChecker(settings)
    async for result in check_database(settings, destinations, compare_schema=schema):
        code |= _print_results([result], as_json=as_json)
        if result == REACHABLE:
            await citus.add(settings.database)
    return code | _print_results(await citus.results(is_complete=not settings.databases.is_present), as_json=as_json)


async def _check_all(
    context: click.Context, settings: Settings, destinations: tuple[Destination, ...], *, schema: bool, as_json: bool
) -> int:
    cross_check, citus = CrossDatabaseCheck(settings), CitusChecker(settings)

    async def work(db_settings: Settings) -> list[CheckResult]:
        results = [result async for result in check_database(db_settings, destinations, compare_schema=schema)]
        await cross_check.add(db_settings.database)
        await citus.add(db_settings.database)
        return results

    fan_out = await run_per_database(context, settings, work, quiet=True)
    by_database = results_by_database(settings, fan_out.outcomes)
    is_complete = not (fan_out.list_errors or any(isinstance(outcome, Failed) for outcome in fan_out.outcomes.values()))
    citus_results = await citus.results(is_complete=is_complete)
    level: Literal["fault", "warning"] = "fault" if fan_out.list_errors else "warning"
    list_results = [CheckResult("list", level, finding.cause, (finding,)) for finding in fan_out.findings]
    combined = [*cross_check.results(), *citus_results, *list_results]
    if as_json:
        for name, db_results in by_database.items():
            for db_result in db_results:
                message = scope_to_database(
                    db_result.sentence, name, from_all_databases=not _suggests_resume(db_result)
                )
                findings = tuple(finding.in_database(name) for finding in db_result.findings)
                click.echo(output.as_json(replace(db_result, sentence=message, findings=findings), database=name))
    else:
        # Print errors last, so that they do not scroll off the screen.
        combined = sorted([*_merge_results(by_database), *combined], key=lambda result: _LEVELS.index(result.level))
    _print_results(combined, as_json=as_json, null_database=True)
    code = _exit_code(result for db_results in (*by_database.values(), citus_results) for result in db_results)
    return replace(fan_out, list_errors=()).report_failures() or (EXIT_PARTIAL_FAILURE if fan_out.list_errors else code)


def _merge_results(by_database: Mapping[str, Sequence[CheckResult]]) -> list[CheckResult]:
    """Merges identical results from multiple databases, and appends the database names to each result's subject."""
    return [
        replace(result, subject=f"{result.subject} ({join_names(names)})", sentence=_scoped_message(result, names))
        for result, names in group_by_value(by_database).items()
    ]


def _scoped_message(result: CheckResult, names: Sequence[str]) -> str:
    if _suggests_resume(result):
        return scope_to_database(result.sentence, "NAME" if names[1:] else names[0])
    return scope_to_databases(result.sentence, names)


def _suggests_resume(result: CheckResult) -> bool:
    """Whether a suggested fix includes `relay resume`, which needs --database to end a database's own pause."""
    return any(suggests_command(finding.remedy, "resume") for finding in result.findings)


def _print_results(results: Sequence[CheckResult], *, as_json: bool, null_database: bool = False) -> int:
    """Prints check results and returns the exit code. `null_database` adds `"database": null` to each JSON line."""
    for result in results:
        findings = tuple(finding.in_database(OUTPUT_CONTEXT.get().database) for finding in result.findings)
        scoped = replace(result, sentence=scope_commands(result.sentence), findings=findings)
        if not as_json:
            click.echo(output.check_result_text(scoped))
        else:
            click.echo(
                output.json_line({"database": None} | asdict(scoped)) if null_database else output.as_json(scoped)
            )
    return _exit_code(results)


def _exit_code(results: Iterable[CheckResult]) -> int:
    return int(any(result.level == "fault" for result in results))
