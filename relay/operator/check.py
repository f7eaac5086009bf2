"""`relay check`: finds everything that would keep a replica from working, before it starts."""

from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from relay.config import Settings, database_file_faults, load, warnings
from relay.database.connection import notifications
from relay.database.connection.faults import PRIVILEGE_MISSING, STANDBY, UNAVAILABLE
from relay.database.connection.pool import Database, server_name
from relay.database.schema.diff import diff_schema
from relay.database.schema.migrate import compare
from relay.database.schema.problems import STANDBY_ADVICE, Problem, catalog_problems, sequence_problems
from relay.database.schema.unchecked import unchecked_problems
from relay.database.store import clock
from relay.database.store.fingerprints import FINGERPRINTS, disagreements
from relay.errors import ConfigError, DatabaseUnavailableError
from relay.http.limits import obtain_budget
from relay.http.sender import Sender
from relay.http.tls_context import why_slow
from relay.model.destination import Destination, PrivateKey
from relay.operator.backfill_state import Backfill, all_backfills
from relay.operator.endpoints import checkup
from relay.operator.registry import Destinations, RegisteredDestination
from relay.rules.fingerprints import described
from relay.rules.signing import public_key
from relay.text.counts import counted

_DIFFERENCE = "schema difference"
_GRANT = "grant the role outbox_relay to this user"
_RESTORE = "its role outbox_relay has lost these grants: run `relay migrate`, which restores them"
_RESTORE_READER = "its role outbox_reader has lost a grant: have the owner of the schema run `relay migrate`"
_READER = (
    "this user has the role outbox_reader, which is for commands that change nothing, and cannot run a replica: to "
    "check a deployment, run `relay check` with the database.dsn of its replicas"
)


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check: a sentence that says what was found and what to do about it."""

    subject: str
    level: Literal["ok", "warning", "fault"]
    sentence: str


async def check(path: Path | None, *, compare_schema: bool = False) -> AsyncIterator[Finding]:
    """Runs the checks in order, and skips those that an earlier fault makes impossible.

    `compare_schema` also compares every object in schema outbox with the migrations.
    """
    destinations: tuple[Destination, ...] = ()
    try:
        settings = load(path)
    except ConfigError as error:
        for line in str(error).splitlines():
            yield Finding("configuration", "fault", line)
        return
    try:
        destinations = settings.resolved_destinations()
        settings.resolved_tokens()
        settings.resolved_endpoints()
        settings.resolved_portal()
        Sender().read(destinations)
        yield Finding("configuration", "ok", f"{_served(settings, destinations)}; {_timeouts(settings, destinations)}")
    except ConfigError as error:
        for line in str(error).splitlines():
            yield Finding("configuration", "fault", line)
    for sentence in warnings(settings):
        yield Finding("configuration", "warning", sentence)
    for finding in (*_connections(settings, destinations), *_tls(settings)):
        yield finding
    for each in destinations:
        for finding in _notes(each):
            yield finding
    async for finding in _database(settings, destinations, compare_schema=compare_schema):
        yield finding


async def _database(
    settings: Settings, destinations: tuple[Destination, ...], *, compare_schema: bool
) -> AsyncIterator[Finding]:
    try:
        schema = await compare(settings.database.current_dsn())
    except DatabaseUnavailableError as error:
        yield Finding("database", "fault", "; ".join([_one_line(error), *database_file_faults(settings)]))
        return
    except STANDBY:
        server = server_name(settings.database.current_dsn())
        yield Finding("database", "fault", f"{server} is a standby, which is read-only: {STANDBY_ADVICE}")
        return
    except PRIVILEGE_MISSING as error:
        yield Finding("database", "ok", "reachable")
        async for finding in _denied(settings, _one_line(error)):
            yield finding
        return
    yield Finding("database", "ok", "reachable")
    for sentence in database_file_faults(settings):
        yield Finding("database", "warning", sentence)
    level: Literal["ok", "warning", "fault"] = "fault" if not schema.usable else "ok"
    yield Finding("schema", "warning" if schema.usable and schema.verdict != "same" else level, schema.sentence)
    if not schema.usable:
        return
    if compare_schema and schema.verdict != "same":
        yield Finding(_DIFFERENCE, "warning", "not checked: the database does not have this version's schema")
    compare_schema = compare_schema and schema.verdict == "same"
    async for finding in _connected(settings, destinations, compare_schema=compare_schema):
        yield finding
    yield await _listen(settings)


def _connections(settings: Settings, destinations: Sequence[Destination]) -> list[Finding]:
    """The budget of a replica that is started with the same limits as this command."""
    setting, endpoints = settings.replica.connection_budget, settings.endpoints
    budget = obtain_budget(setting, pool_size=settings.database.pool_size, endpoints=endpoints.is_present)
    sentences = budget.warnings(setting, destinations, endpoint_in_flight=endpoints.max_in_flight)
    too_low = [Finding("connections", "warning", sentence) for sentence in sentences]
    return too_low or [Finding("connections", "ok", budget.sentence)]


def _tls(settings: Settings) -> Iterator[Finding]:
    if settings.endpoints.is_present and (why := why_slow()):
        advice = "most events for endpoints need a new connection, so plan more CPU time or use the image"
        yield Finding("tls", "ok", f"{why}; {advice} (docs/deploy/sizing.md)")


def _notes(each: Destination) -> Iterator[Finding]:
    """What an operator should know about a valid destination."""
    for key in each.secrets:
        if isinstance(key, PrivateKey):
            text = f"the receiver of {each.name} verifies with {public_key(key)} and endpoint id {key.endpoint_id}"
            yield Finding("signing key", "ok", text)
    for name, own, total in (
        ("max_in_flight", each.max_in_flight, each.max_in_flight_total),
        ("rate_per_s", each.rate_per_s, each.rate_per_s_total),
    ):
        if own is not None and total is not None and total < own:
            text = f"{each.name}: {name}_total, {total:g}, is lower than {name}, {own:g}, which has no effect"
            yield Finding("limits", "ok", text)


def _served(settings: Settings, destinations: tuple[Destination, ...]) -> str:
    configured = counted(len(destinations), "destination")
    if not settings.endpoints.is_present:
        return configured
    return f"{configured} and the endpoints of tenants" if destinations else "only the endpoints of tenants"


def _timeouts(settings: Settings, destinations: tuple[Destination, ...]) -> str:
    deadlines_s = [each.deadline_s for each in destinations]
    if settings.endpoints.is_present:
        deadlines_s.append(settings.endpoints.deadline_s)
    longest_s = max(deadlines_s, default=settings.defaults.deadline_s)
    replica = settings.replica
    return (
        f"longest deadline {longest_s:g} s < drain {replica.drain_s:g} s < grace {replica.termination_grace_s:g} s, "
        f"lease {replica.lease_s:g} s"
    )


async def _connected(
    settings: Settings, destinations: tuple[Destination, ...], *, compare_schema: bool
) -> AsyncIterator[Finding]:
    dsn = settings.database.current_dsn()
    async with Database(dsn, name="relay check", pool_size=2, prepared_statements=False) as database:
        if compare_schema:
            for finding in await _differences(database):
                yield finding
        async with database.transaction() as transaction:
            found = await catalog_problems(transaction)
        for each in found:
            yield _problem(each)
        if any(each.stops for each in found):
            return
        if missing := await missing_privileges(database):
            for finding in await _unprivileged(database, settings, destinations, missing):
                yield finding
            return
        yield Finding("privileges", "ok", "this user has every privilege that a replica needs")
        yield _clocks(await clock.offset_s(database))
        async with database.transaction() as transaction:
            in_rows = await sequence_problems(transaction)
        in_rows += await unchecked_problems(database)
        for each in in_rows:
            yield _problem(each)
        if not found and not in_rows:
            yield Finding("tables", "ok", "this user sees every row, triggers fire, and new ids are unique")
        for finding in await _in_use(database, settings, destinations):
            yield finding


async def _unprivileged(
    database: Database, settings: Settings, destinations: tuple[Destination, ...], missing: Sequence[str]
) -> list[Finding]:
    """A reader is meant to lack these privileges, and gets the checks that only read."""
    [[roles]] = await database.transact(("memberships", {}))
    if roles.reader and not roles.relay:
        return [Finding("privileges", "fault", _READER), *await _in_use(database, settings, destinations)]
    advice = _RESTORE if roles.relay else _GRANT
    return [Finding("privileges", "fault", f"this user lacks {'; '.join(missing)}: {advice}")]


async def _in_use(database: Database, settings: Settings, destinations: tuple[Destination, ...]) -> list[Finding]:
    """Compares the configuration with the registry and the running replicas."""
    registry = Destinations(database)
    registered, names = await registry.registered(), settings.destination_names()
    ignored = await registry.ignored_rules(destinations)
    tenants = await checkup.of_deliveries(database) if settings.endpoints.is_present else []
    return [
        _registry(registered, destinations, names),
        *_unserved(registered, await registry.served(), names, endpoints=settings.endpoints.is_present),
        *(_unfinished(each) for each in await all_backfills(database) if not each.ended),
        *([Finding("replicas", "warning", ignored)] if ignored else []),
        *await _disagreements(database),
        *await _endpoints(database, settings),
        *(Finding("tenants", level, sentence) for level, sentence in tenants),
        *await _two_phase(database, settings),
    ]


async def _two_phase(database: Database, settings: Settings) -> list[Finding]:
    [[(allowed,)]] = await database.transact(("two_phase", {}))
    sentence = (
        "the server allows prepared transactions, but an INSERT of a job sends a NOTIFY while a replica is idle, and "
        "PREPARE TRANSACTION then fails: if producers use it, set replica.notify to false on all replicas"
    )
    return [Finding("two-phase", "warning", sentence)] if allowed and settings.replica.notify else []


async def _endpoints(database: Database, settings: Settings) -> list[Finding]:
    try:
        policy = settings.resolved_endpoints()
    except ConfigError:  # already reported as a fault of the configuration
        return []
    if policy is None:
        verdicts = await checkup.without_section(database)
    else:
        verdicts = await checkup.with_section(database, policy, generation=settings.registry.generation)
    return [Finding("endpoints", level, sentence) for level, sentence in verdicts]


async def _denied(settings: Settings, refusal: str) -> AsyncIterator[Finding]:
    """Checks what a user without any privilege can see. The role to grant may itself be missing."""
    async with (
        Database(
            settings.database.current_dsn(), name="relay check", pool_size=1, prepared_statements=False
        ) as database,
        database.transaction() as transaction,
    ):
        for each in await catalog_problems(transaction):
            yield _problem(each)
        [roles] = await transaction.fetch("memberships", {})
    advice = _RESTORE_READER if roles.reader and not roles.relay else _GRANT
    yield Finding("privileges", "fault", f"{refusal}: {advice}")


async def missing_privileges(database: Database) -> list[str]:
    """Returns the privileges that a replica needs and the connected role lacks."""
    [found] = await database.transact(("privileges", {}))
    return [row.what for row in found]


def _clocks(offset_s: float) -> Finding:
    if abs(offset_s) <= clock.TOLERANCE_S:
        return Finding("clock", "ok", f"within {clock.TOLERANCE_S:.0f} s of the database's clock")
    ahead = "ahead of" if offset_s > 0 else "behind"
    return Finding(
        "clock",
        "fault",
        f"this machine's clock is {abs(offset_s):.0f} s {ahead} the database's, which decides when jobs are due and "
        "dates signatures: find out which clock is wrong, and synchronise it with NTP",
    )


def _problem(found: Problem) -> Finding:
    return Finding("tables", "fault" if found.fault else "warning", found.sentence)


async def _differences(database: Database) -> list[Finding]:
    differences = await diff_schema(database)
    if not differences:
        return [Finding(_DIFFERENCE, "ok", "none: schema outbox matches the migrations")]
    # An object that is not the relay's, such as an added index, need not be wrong.
    return [Finding(_DIFFERENCE, "fault" if d.wanted else "warning", d.sentence) for d in differences]


def _registry(
    registered: Sequence[RegisteredDestination], destinations: Sequence[Destination], names: frozenset[str]
) -> Finding:
    known = {r.name: (set(r.topics), r.on_dead) for r in registered if not r.retired}
    wanted = {d.name: (set(d.topics), d.on_dead) for d in destinations}
    outdated = {name for name in wanted.keys() & known.keys() if wanted[name] != known[name]}
    differences = [
        f"{what}: {', '.join(sorted(found))}; {advice}"
        for what, found, advice in (
            ("configured, not registered", wanted.keys() - known.keys(), "run `relay sync`"),
            ("registered with other topics or on_dead", outdated, "run `relay sync`"),
            ("registered, not configured", known.keys() - names, "configure it here, or `relay sync --retire NAME`"),
        )
        if found
    ]
    if not differences:
        return Finding("registry", "ok", "matches the configuration")
    return Finding("registry", "warning", "; ".join(differences))


def _unserved(
    registered: Sequence[RegisteredDestination], served: set[str] | None, configured: frozenset[str], *, endpoints: bool
) -> Iterator[Finding]:
    """The registered destinations that no live replica has; `served` is None if no replica is live.

    The check also runs before a deployment starts its replicas. So it is no fault that none runs, or that the running
    ones lack a destination of this configuration. The jobs of a paused destination are meant to wait.
    """
    active = [each for each in registered if not each.retired]
    if served is None:
        if active or endpoints:
            yield Finding("served", "warning", "no replica is running, so jobs wait until `relay run` starts one")
        return
    for each in active:
        if each.name in served:
            continue
        waiting = f"{each.name} is registered, but no running replica has it, so its jobs wait"
        if each.name in configured:
            yield Finding("served", "warning", f"{waiting} until a replica starts with this configuration")
        else:
            advice = f"deploy it again, or stop routing to it with `relay sync --retire {each.name}`"
            yield Finding("served", "warning" if each.paused else "fault", f"{waiting}: {advice}")


async def _disagreements(database: Database) -> list[Finding]:
    """Warnings, since a fault would stop the deployment that ends the disagreement."""
    [rows] = await database.transact(FINGERPRINTS)
    return [Finding("replicas", "warning", f"{name}: {described(each)}") for name, each in disagreements(rows).items()]


def _unfinished(backfill: Backfill) -> Finding:
    name, command = backfill.destination, f"relay backfill {backfill.destination}"
    if backfill.aborted:
        sentence = (
            f"the backfill of {name} was aborted, but its jobs are not removed yet; run `{command} --abort` again"
        )
    else:
        sentence = (
            f"{name} does not have all jobs of {backfill.source} yet, and retention deletes no finished jobs until "
            f"then; if the command was interrupted, run `{command} --from {backfill.source}` again, or undo it "
            f"with `{command} --abort`"
        )
    return Finding("backfill", "warning", sentence)


async def _listen(settings: Settings) -> Finding:
    database = settings.database
    if not settings.replica.notify:
        return Finding("listen", "ok", "disabled; replicas find new jobs by polling")
    key = "listen_dsn" if database.listen_dsn else "dsn"
    dsn = database.current_listen_dsn()
    try:
        heard = await notifications.arrive(dsn, database.current_dsn(), database.connect_timeout_s)
    except UNAVAILABLE as error:
        return Finding("listen", "fault", f"database.{key} at {server_name(dsn)} cannot be reached: {_one_line(error)}")
    if heard:
        return Finding("listen", "ok", "notifications arrive")
    return Finding(
        "listen",
        "warning",
        f"notifications do not arrive over database.{key}, probably because of a connection pooler, or because it is "
        "another database: correct database.listen_dsn, or set replica.notify to false; until then, replicas find new "
        "jobs by polling",
    )


def _one_line(error: Exception) -> str:
    return " ".join(str(error).split())
