"""Checks the configuration against what is deployed: the registry, the running replicas, and the endpoints."""

from collections.abc import Container, Iterator, Sequence

from relay.config import Settings
from relay.database.connection.pool import Database
from relay.endpoints import counts as endpoint_counts
from relay.errors import ConfigError
from relay.model.destination import Destination
from relay.model.finding import Finding, FindingCode
from relay.operator.captures.check import check_captures
from relay.operator.captures.declared_check import check_declared_captures
from relay.operator.captures.leftovers import check_leftover_triggers
from relay.operator.check.findings import add_unreported_findings, finding_to_result
from relay.operator.check_result import CheckResult
from relay.operator.destinations.registry import Destinations, RegisteredDestination
from relay.operator.endpoints import check
from relay.operator.findings.diagnosis import diagnose
from relay.operator.findings.facts import ExpectedConfig
from relay.replay.backfills import Backfill, list_backfills
from relay.text.copy_advice import with_copy_warning

_SHARED_NAME_ADVICE = "if another service uses the same destination name, rename one of the destinations first"
# The findings that the table checks in database.py have already reported.
_TABLE_CODES: frozenset[FindingCode] = frozenset({"tables_unusable", "database_read_only"})


async def check_deployment(
    database: Database, settings: Settings, destinations: tuple[Destination, ...]
) -> list[CheckResult]:
    """Compares the configuration with the registered destinations and live replicas, and adds diagnosed problems."""
    registry = Destinations(database)
    registered = await registry.registered()
    status = await diagnose(database, ExpectedConfig.from_settings(settings), may_count=True)
    tenants = status.endpoints if settings.endpoints.is_present else None
    results = [
        _check_registry(registered, destinations, settings, status.findings),
        *_check_unserved(registered, await registry.served_names(), settings, status.findings),
        *(_unfinished_backfill_result(each) for each in await list_backfills(database) if not each.ended),
        *await _check_endpoints(database, settings),
        *([CheckResult("tenants", "ok", endpoint_counts.format_summary(tenants.counts))] if tenants else []),
        *(finding_to_result(each) for each in status.findings if each.code == "capture_broken"),
        *await check_captures(database, destinations, settings.declared_captures()),
        *await check_declared_captures(database, settings.declared_captures(), status),
        *await check_leftover_triggers(database),
        *await _check_two_phase(database, settings),
    ]
    return list(add_unreported_findings(results, [each for each in status.findings if each.code not in _TABLE_CODES]))


def _select_findings(findings: Sequence[Finding], code: FindingCode, subjects: Container[str]) -> tuple[Finding, ...]:
    return tuple(finding for finding in findings if finding.code == code and finding.subject in subjects)


async def _check_two_phase(database: Database, settings: Settings) -> list[CheckResult]:
    [[(allowed,)]] = await database.transact(("two_phase", {}))
    message = (
        "the server allows prepared transactions, but inserting a job sends a NOTIFY while a replica is idle, which "
        "makes PREPARE TRANSACTION fail: if producers use two-phase commit, set replica.notify to false on all "
        "replicas"
    )
    return [CheckResult("two-phase", "warning", message)] if allowed and settings.replica.notify else []


async def _check_endpoints(database: Database, settings: Settings) -> list[CheckResult]:
    try:
        policy = settings.resolved_endpoints()
    except ConfigError:  # already reported by the configuration check
        return []
    if policy is None:
        results = await check.check_unconfigured(database)
    else:
        results = await check.check_configured(database, policy, generation=settings.registry.generation)
    return [CheckResult("endpoints", level, message) for level, message in results]


def _check_registry(
    registered: Sequence[RegisteredDestination],
    destinations: Sequence[Destination],
    settings: Settings,
    findings: Sequence[Finding],
) -> CheckResult:
    actual = {r.name: (set(r.topics), r.on_dead) for r in registered if not r.retired}
    expected = {d.name: (set(d.topics), d.on_dead) for d in destinations}
    outdated = {name for name in expected.keys() & actual.keys() if expected[name] != actual[name]}
    names, newest = settings.destination_names(), max((each.generation for each in registered), default=0)
    sync = "run `relay sync`"
    if newest > settings.registry.generation:
        sync = f"unless this configuration is outdated, {sync} with a registry.generation of at least {newest}"
    differences = [
        f"{label}: {', '.join(sorted(affected))}; {advice}"
        for label, affected, advice in (
            ("configured, not registered", expected.keys() - actual.keys(), sync),
            ("registered with different topics or on_dead", outdated, f"{sync}; {_SHARED_NAME_ADVICE}"),
            (
                "registered, not configured",
                actual.keys() - names,
                with_copy_warning("configure each one here, or run `relay sync --retire NAME`"),
            ),
        )
        if affected
    ]
    if not differences:
        return CheckResult("registry", "ok", "matches the configuration")
    return CheckResult(
        "registry", "warning", "; ".join(differences), _select_findings(findings, "destination_unregistered", expected)
    )


def _check_unserved(
    registered: Sequence[RegisteredDestination],
    served: set[str] | None,
    settings: Settings,
    findings: Sequence[Finding],
) -> Iterator[CheckResult]:
    """Reports registered destinations that no replica is configured for.

    `served` is None if no replica is connected to the database or checks it periodically. This check also runs before a
    deployment starts its replicas, so two cases are only warnings: no replica is running, or the running replicas lack
    a destination that this configuration has. A paused destination also gets only a warning, because its jobs are meant
    to wait.
    """
    active = [each for each in registered if not each.retired]
    if served is None:
        no_replica = _select_findings(findings, "no_replica", {"replicas"})
        if settings.database.name:
            advice = "if replicas are running, look for database_unserved in their logs"
            yield CheckResult(
                "served", "warning", f"no replica serves this database, so its jobs wait; {advice}", no_replica
            )
        elif active or settings.endpoints.is_present:
            yield CheckResult(
                "served", "warning", "no replica is running, so jobs wait until `relay run` starts one", no_replica
            )
        return
    configured = settings.destination_names()
    unserved = {each.subject: (each,) for each in findings if each.code == "destination_unserved"}
    for each in active:
        if each.name in served:
            continue
        waiting = f"{each.name} is registered, but no running replica has it configured, so its jobs wait"
        found = unserved.get(each.name, ())
        if each.name in configured:
            yield CheckResult("served", "warning", f"{waiting} until a replica starts with this configuration", found)
        else:
            advice = with_copy_warning(f"deploy it again, or stop routing to it with `relay sync --retire {each.name}`")
            yield CheckResult("served", "warning" if each.paused else "fault", f"{waiting}: {advice}", found)


def _unfinished_backfill_result(backfill: Backfill) -> CheckResult:
    name = backfill.destination
    if backfill.aborted:
        cause = f"the backfill of {name} was aborted, but its jobs have not been removed yet"
    else:
        cause = (
            f"the backfill of {name} from {backfill.source} is incomplete, and retention will not delete finished "
            "jobs until it completes"
        )
    return CheckResult("backfill", "warning", f"{cause}; {backfill.remedy}")
