"""Checks that need no database: the configuration, the files that it refers to, and this machine's limits."""

import time
from collections import defaultdict
from collections.abc import Iterator, Sequence

from relay.config import Settings, warnings
from relay.config.client_parameters import indicates_pooler
from relay.config.dsn import client_parameters, has_no_verify_mode, parse_dsn
from relay.config.errors import format_key_path
from relay.config.memory import payload_plan
from relay.errors import ConfigError
from relay.http.resources.limits import memory_limit_bytes, obtain_connection_budget
from relay.http.sender import Sender
from relay.http.tls_context import slow_tls_warning
from relay.identity.ca_certificates import missing_ca_error
from relay.model.destination import Destination, PrivateKey
from relay.operator.check.event_fields import check_event_fields
from relay.operator.check_result import CheckResult
from relay.operator.client_certificates import check_database_certificates, check_destination_certificates
from relay.operator.config_warnings import (
    check_delete_paths,
    check_doubled_braces,
    check_filtered_events,
    check_unquoted_summary,
)
from relay.rules.requests.signing import public_key
from relay.text.counts import join_names, pluralize
from relay.text.times import exact_duration


def check_configuration(settings: Settings) -> tuple[list[CheckResult], tuple[Destination, ...]]:
    """Returns the check results and the configured destinations. Returns no destinations if resolving them fails.

    For settings that were loaded offline, skips the checks that depend on secrets, other files or this machine.
    """
    destinations: tuple[Destination, ...] = ()
    is_online = not settings.origin.is_offline
    try:
        settings = settings.load_auth_code(Sender().authenticators.load) if is_online else settings
        destinations = settings.resolved_destinations()
        if is_online:
            _check_other_secrets(settings, destinations)
        summary = f"{_describe_destinations(settings, destinations)}; {_describe_timeouts(settings)}"
        results = [CheckResult("configuration", "ok", summary), *_check_skipped_destinations(settings)]
    except ConfigError as error:
        results = config_error_results(error)
    results += [CheckResult("configuration", "warning", message) for message in warnings(settings)]
    results += _check_client_parameters(settings)
    if is_online:
        results += _check_machine(settings, destinations)
    results += _check_early_tries(settings)
    results += [note for destination in destinations for note in _destination_notes(destination)]
    for destination in destinations:
        results += [
            *check_event_fields(destination),
            *check_filtered_events(destination),
            *check_delete_paths(destination),
            *check_doubled_braces(destination),
            *check_unquoted_summary(destination),
        ]
    return results, destinations


def config_error_results(error: ConfigError) -> list[CheckResult]:
    """Returns one failed check result per line of the error message."""
    return [CheckResult("configuration", "fault", line) for line in str(error).splitlines()]


def _check_other_secrets(settings: Settings, destinations: tuple[Destination, ...]) -> None:
    """Raises ConfigError if a web token, an encryption key, the portal's logo or a TLS file is unusable."""
    settings.resolved_tokens()
    settings.resolved_endpoints()
    settings.resolved_portal()
    Sender().load_tls_files(destinations)


def _check_machine(settings: Settings, destinations: Sequence[Destination]) -> Iterator[CheckResult]:
    """Yields the results that depend on this machine's limits, files and variables."""
    yield from _check_connections(settings, destinations)
    yield _check_memory(settings, destinations)
    yield from _check_ca_certificates(settings, destinations)
    yield from check_destination_certificates(destinations, time.time())
    yield from check_database_certificates(settings, time.time())
    yield from _check_tls_speed(settings)
    yield from _check_sleep(settings)


def _check_skipped_destinations(settings: Settings) -> Iterator[CheckResult]:
    """Reports the destinations that `replica.skip_broken_destinations` lets a replica start without."""
    for messages in settings.broken_destinations().values():
        for message in messages.splitlines():
            yield CheckResult("configuration", "fault", f"{message}; replicas skip this destination, and its jobs wait")


def _check_client_parameters(settings: Settings) -> Iterator[CheckResult]:
    """Reports ignored and translated URL parameters. Connection strings with the same message share a result."""
    keys_by_message: dict[str, list[str]] = defaultdict(list)
    for path, dsn in settings.connection_strings():
        key, parameters = format_key_path(path), set(client_parameters(dsn))
        # A LISTEN connection prepares no statements. The `listen` check reports a pooler that blocks notifications.
        pooler = set() if key.endswith("listen_dsn") else set(filter(indicates_pooler, parameters))
        if names := ", ".join(sorted({parameter.partition("=")[0] for parameter in parameters - pooler})):
            keys_by_message[f"ignoring parameters that only configure the application's client: {names}"].append(key)
        if pooler:
            message = f"prepared statements are off, because the URL indicates a pooler: {', '.join(sorted(pooler))}"
            keys_by_message[message].append(key)
        if has_no_verify_mode(dsn):
            message = "using sslmode=require for no-verify: TLS is required, but the server's identity is not verified"
            keys_by_message[message].append(key)
    for message, keys in keys_by_message.items():
        yield CheckResult("connection string", "ok", f"{join_names(keys)}: {message}")


def _check_connections(settings: Settings, destinations: Sequence[Destination]) -> list[CheckResult]:
    """Checks the connection budget that a replica would get under this process's resource limits."""
    setting, endpoints = settings.replica.connection_budget, settings.endpoints
    budget = obtain_connection_budget(
        setting, pool_size=settings.database_connections(), endpoints=endpoints.is_present
    )
    messages = budget.warnings(setting, destinations, endpoint_in_flight=endpoints.max_in_flight)
    too_low = [CheckResult("connections", "warning", message) for message in messages]
    return too_low or [CheckResult("connections", "ok", budget.description)]


def _check_memory(settings: Settings, destinations: Sequence[Destination]) -> CheckResult:
    """Checks the payload memory budget that a replica would get under this process's memory limit."""
    plan = payload_plan(settings, destinations, memory_limit_bytes())
    return (
        CheckResult("memory", "warning", plan.warning)
        if plan.warning
        else CheckResult("memory", "ok", plan.description)
    )


def _check_ca_certificates(settings: Settings, destinations: Sequence[Destination]) -> Iterator[CheckResult]:
    """Warns if a TLS connection relies on the system's CA certificates, but none are installed."""
    users = [
        destination.name
        for destination in destinations
        if destination.url.lower().startswith("https:") and not destination.tls.ca_file
    ]
    if settings.endpoints.is_present and not settings.endpoints.tls.ca_file:
        users.append("endpoints")
    if any((parse_dsn(dsn) or {}).get("sslrootcert") == "system" for _, dsn in settings.connection_strings()):
        users.append("the database")
    if users and (reason := missing_ca_error()):
        yield CheckResult("tls", "warning", f"cannot verify certificates for {join_names(users)}, because {reason}")


def _check_tls_speed(settings: Settings) -> Iterator[CheckResult]:
    if settings.endpoints.is_present and (reason := slow_tls_warning()):
        advice = "most endpoint deliveries need a new connection, so allocate more CPU or use the container image"
        yield CheckResult("tls", "ok", f"{reason}; {advice} (docs/deploy/sizing.md)")


def _check_sleep(settings: Settings) -> Iterator[CheckResult]:
    if settings.database.sleeps and settings.web.wake_token is None:
        message = (
            "database.sleep_after_s is set without web.wake_token, so a new job in a sleeping database waits for the "
            f"next visit, up to {exact_duration(settings.database.visit_s)}: set the token, and have producers "
            "send the wake request (docs/deploy/sleeping-databases.md)"
        )
        yield CheckResult("sleep", "warning", message)
    elif settings.database.sleeps and settings.web.wake_url is None:
        message = (
            "database.sleep_after_s is set without web.wake_url, so jobs released by a stopping replica, or made due "
            f"by a command or `relay portal`, wait for the next visit, up to "
            f"{exact_duration(settings.database.visit_s)}: set web.wake_url to the address of the replicas "
            "(docs/deploy/sleeping-databases.md)"
        )
        yield CheckResult("sleep", "warning", message)


def _check_early_tries(settings: Settings) -> Iterator[CheckResult]:
    """Reports where custom retry delays turn off early tries as a side effect, because `retry.early` is not set."""
    retries = {name: section.retry for name, section in settings.destinations.items()}
    if settings.endpoints.is_present:
        retries["tenant endpoints"] = settings.endpoints.retry
    names_by_keys: dict[str, list[str]] = defaultdict(list)
    for name, retry in retries.items():
        if retry.early is None and retry.explicit_delay_keys:
            names_by_keys[", ".join(f"retry.{key}" for key in sorted(retry.explicit_delay_keys))].append(name)
    for keys, names in names_by_keys.items():
        message = (
            f"off for {join_names(names)}, because the configuration sets {keys}, so a failed job waits for its full "
            "retry delay even if the receiver recovers sooner; `retry.early: true` turns them on "
            "(docs/reference/retries.md)"
        )
        yield CheckResult("early tries", "ok", message)


def _destination_notes(destination: Destination) -> Iterator[CheckResult]:
    """Yields informational results for a destination: its public signing keys, and limits that have no effect."""
    for key in destination.secrets:
        if isinstance(key, PrivateKey):
            text = (
                f"the receiver of {destination.name} can verify signatures with {public_key(key)} and endpoint id "
                f"{key.endpoint_id}"
            )
            yield CheckResult("signing key", "ok", text)
    for name, per_replica, total in (
        ("max_in_flight", destination.max_in_flight, destination.max_in_flight_total),
        ("rate_per_s", destination.rate_per_s, destination.rate_per_s_total),
    ):
        if per_replica is not None and total is not None and total < per_replica:
            text = (
                f"{destination.name}: {name} ({per_replica:.15g}) has no effect, "
                f"because {name}_total ({total:.15g}) is lower"
            )
            yield CheckResult("limits", "ok", text)


def _describe_destinations(settings: Settings, destinations: tuple[Destination, ...]) -> str:
    configured = pluralize(len(destinations), "destination")
    if not settings.endpoints.is_present:
        return configured
    return f"{configured} and tenant endpoints" if destinations else "tenant endpoints only"


def _describe_timeouts(settings: Settings) -> str:
    longest_s, drain_s, replica = settings.max_deadline_s(), settings.shutdown_deadlines().drain_s, settings.replica
    stop = f"drain {drain_s:.15g} s < grace {replica.termination_grace_s:.15g} s, lease {replica.lease_s:.15g} s"
    if longest_s < drain_s:
        return f"longest deadline {longest_s:.15g} s < {stop}"
    return (
        f"longest deadline {longest_s:.15g} s, {stop}; "
        "requests that outlast the drain are aborted at shutdown and retried"
    )
