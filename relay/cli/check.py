"""`relay check`."""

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
from relay.cli.runner import async_command, load_settings
from relay.config import Settings
from relay.errors import ConfigError
from relay.model.destination import Destination
from relay.multidb.fan_out import Failed
from relay.operator.check.citus import CitusChecker
from relay.operator.check.configuration import check_configuration, config_error_results
from relay.operator.check.database import REACHABLE, check_database
from relay.operator.check.identities import check_identities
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
@json_option
@async_command
async def check(context: click.Context, *, schema: bool, as_json: bool) -> int:
    """Check the configuration and database for problems, and suggest fixes.

    The checks cover the configuration, database connection, schema, privileges, clocks and LISTEN/NOTIFY. The command
    also verifies that the running replicas serve every registered destination, and fetches credentials for each
    destination that uses a cloud identity.

    The output includes the problems (findings) that `relay status` reports. With --json, they are in the `findings`
    key.

    Exits with code 1 if a check fails. Warnings, such as a receiver outage, do not affect the exit code.

    With multiple databases, the command checks every database, the database list and each server's connection limit. It
    also looks for duplicate idempotency keys among the databases' most recent jobs.

    \b
    Example: relay check --json | jq -r 'select(.level != "ok") | .sentence'
    """
    try:
        settings = load_settings(context)
    except ConfigError as error:
        return _print(config_error_results(error), as_json=as_json)
    found, destinations = check_configuration(settings)
    found += await check_identities(destinations)
    found += await check_proxy(settings)
    found += await check_wake(settings)
    if targets_all(context, settings):
        code = _print(found, as_json=as_json, keyed=True)
        return await _check_all(context, settings, destinations, schema=schema, as_json=as_json) or code
    settings = await select_database(context, settings)
    code = _print(found, as_json=as_json)
    citus = CitusChecker(settings)
    async for verdict in check_database(settings, destinations, compare_schema=schema):
        code |= _print([verdict], as_json=as_json)
        if verdict == REACHABLE:
            await citus.add(settings.database)
    return code | _print(await citus.results(is_complete=not settings.databases.is_present), as_json=as_json)


async def _check_all(
    context: click.Context, settings: Settings, destinations: tuple[Destination, ...], *, schema: bool, as_json: bool
) -> int:
    survey, citus = CrossDatabaseCheck(settings), CitusChecker(settings)

    async def work(own: Settings) -> list[CheckResult]:
        found = [each async for each in check_database(own, destinations, compare_schema=schema)]
        await survey.add(own.database)
        await citus.add(own.database)
        return found

    covered = await run_per_database(context, settings, work, quiet=True)
    by_database = results_by_database(settings, covered.outcomes)
    has_all = not (covered.list_errors or any(isinstance(each, Failed) for each in covered.outcomes.values()))
    of_citus = await citus.results(is_complete=has_all)
    level: Literal["fault", "warning"] = "fault" if covered.list_errors else "warning"
    of_list = [CheckResult("list", level, each.cause, (each,)) for each in covered.findings]
    together = [*survey.results(), *of_citus, *of_list]
    if as_json:
        for name, found in by_database.items():
            for each in found:
                sentence = scope_to_database(each.sentence, name, from_all_databases=not _resumes(each))
                findings = tuple(finding.in_database(name) for finding in each.findings)
                click.echo(output.as_json(replace(each, sentence=sentence, findings=findings), database=name))
    else:
        # The faults come last, where a terminal still shows them.
        together = sorted([*_merged(by_database), *together], key=lambda each: _LEVELS.index(each.level))
    _print(together, as_json=as_json, keyed=True)
    code = _code(each for found in (*by_database.values(), of_citus) for each in found)
    return replace(covered, list_errors=()).report_failures() or (EXIT_PARTIAL_FAILURE if covered.list_errors else code)


def _merged(by_database: Mapping[str, Sequence[CheckResult]]) -> list[CheckResult]:
    """Returns each distinct verdict once, with the names of its databases in the subject."""
    return [
        replace(each, subject=f"{each.subject} ({join_names(names)})", sentence=_about(each, names))
        for each, names in group_by_value(by_database).items()
    ]


def _about(verdict: CheckResult, names: Sequence[str]) -> str:
    if _resumes(verdict):
        return scope_to_database(verdict.sentence, "NAME" if names[1:] else names[0])
    return scope_to_databases(verdict.sentence, names)


def _resumes(verdict: CheckResult) -> bool:
    """Whether the remedy has `relay resume`, which without --database would end other databases' pauses too."""
    return any(suggests_command(each.remedy, "resume") for each in verdict.findings)


def _print(verdicts: Sequence[CheckResult], *, as_json: bool, keyed: bool = False) -> int:
    """Prints the verdicts, and returns the exit code. With `keyed`, each line of JSON has `"database": null`."""
    for found in verdicts:
        findings = tuple(finding.in_database(OUTPUT_CONTEXT.get().database) for finding in found.findings)
        each = replace(found, sentence=scope_commands(found.sentence), findings=findings)
        if not as_json:
            click.echo(output.check_result_text(each))
        else:
            click.echo(output.json_line({"database": None} | asdict(each)) if keyed else output.as_json(each))
    return _code(verdicts)


def _code(verdicts: Iterable[CheckResult]) -> int:
    return int(any(each.level == "fault" for each in verdicts))
