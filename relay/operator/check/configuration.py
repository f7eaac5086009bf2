"""Checks what needs no database: the configuration, the files that it names, and the limits of this machine."""

import time
from collections.abc import Iterator, Sequence

from relay.config import Settings, warnings
from relay.config.dsn import parse_dsn
from relay.config.memory import payload_plan
from relay.errors import ConfigError
from relay.http.resources.limits import memory_limit_bytes, obtain_connection_budget
from relay.http.sender import Sender
from relay.http.tls_context import slow_tls_warning
from relay.identity.ca_certificates import missing_ca_error
from relay.model.destination import Destination, PrivateKey
from relay.operator.check_result import CheckResult
from relay.operator.client_certificates import check_database_certificates, check_destination_certificates
from relay.operator.config_warnings import (
    check_delete_paths,
    check_doubled_braces,
    check_filtered_deletes,
    check_filtered_events,
)
from relay.rules.requests.signing import public_key
from relay.text.counts import join_names, pluralize
from relay.text.times import exact_duration


def check_configuration(settings: Settings) -> tuple[list[CheckResult], tuple[Destination, ...]]:
    """Returns the verdicts on the configuration, and its destinations if they can be resolved."""
    destinations: tuple[Destination, ...] = ()
    try:
        settings = settings.load_auth_code(Sender().authenticators.load)
        destinations = settings.resolved_destinations()
        settings.resolved_tokens()
        settings.resolved_endpoints()
        settings.resolved_portal()
        Sender().load_tls_files(destinations)
        summary = f"{_served(settings, destinations)}; {_timeouts(settings)}"
        found = [CheckResult("configuration", "ok", summary)]
    except ConfigError as error:
        found = config_error_results(error)
    found += [CheckResult("configuration", "warning", sentence) for sentence in warnings(settings)]
    found += [*_connections(settings, destinations), _memory(settings, destinations)]
    found += _authorities(settings, destinations)
    found += check_destination_certificates(destinations, time.time())
    found += check_database_certificates(settings, time.time())
    found += [*_tls(settings), *_sleep(settings)]
    found += [note for each in destinations for note in _notes(each)]
    for each in destinations:
        found += [
            *check_filtered_events(each),
            *check_filtered_deletes(each),
            *check_delete_paths(each),
            *check_doubled_braces(each),
        ]
    return found, destinations


def config_error_results(error: ConfigError) -> list[CheckResult]:
    """Returns a fault for each line of the error."""
    return [CheckResult("configuration", "fault", line) for line in str(error).splitlines()]


def _connections(settings: Settings, destinations: Sequence[Destination]) -> list[CheckResult]:
    """The budget of a replica that is started with the same limits as this command."""
    setting, endpoints = settings.replica.connection_budget, settings.endpoints
    budget = obtain_connection_budget(
        setting, pool_size=settings.database_connections(), endpoints=endpoints.is_present
    )
    sentences = budget.warnings(setting, destinations, endpoint_in_flight=endpoints.max_in_flight)
    too_low = [CheckResult("connections", "warning", sentence) for sentence in sentences]
    return too_low or [CheckResult("connections", "ok", budget.description)]


def _memory(settings: Settings, destinations: Sequence[Destination]) -> CheckResult:
    """The payload budget of a replica that is started with the same memory limit as this command."""
    plan = payload_plan(settings, destinations, memory_limit_bytes())
    return (
        CheckResult("memory", "warning", plan.warning)
        if plan.warning
        else CheckResult("memory", "ok", plan.description)
    )


def _authorities(settings: Settings, destinations: Sequence[Destination]) -> Iterator[CheckResult]:
    """Warns if something would be verified with the machine's certificate authorities, and there are none."""
    users = [each.name for each in destinations if each.url.lower().startswith("https:") and not each.tls.ca_file]
    if settings.endpoints.is_present and not settings.endpoints.tls.ca_file:
        users.append("endpoints")
    several = (dsn for _, dsn, *_ in settings.databases.connections())
    dsns = (settings.database.dsn, settings.database.listen_dsn, *several)
    if any((parse_dsn(dsn.get_secret_value()) or {}).get("sslrootcert") == "system" for dsn in dsns if dsn):
        users.append("the database")
    if users and (why := missing_ca_error()):
        yield CheckResult("tls", "warning", f"cannot verify certificates for {join_names(users)}, because {why}")


def _tls(settings: Settings) -> Iterator[CheckResult]:
    if settings.endpoints.is_present and (why := slow_tls_warning()):
        advice = "most endpoint deliveries need a new connection, so allocate more CPU or use the container image"
        yield CheckResult("tls", "ok", f"{why}; {advice} (docs/deploy/sizing.md)")


def _sleep(settings: Settings) -> Iterator[CheckResult]:
    if settings.database.sleeps and settings.web.wake_token is None:
        sentence = (
            "database.sleep_after_s is set without web.wake_token, so a new job in a sleeping database waits for the "
            f"next visit, up to {exact_duration(settings.database.visit_s)}: set the token, and have producers "
            "send the wake request (docs/deploy/sleeping-databases.md)"
        )
        yield CheckResult("sleep", "warning", sentence)
    elif settings.database.sleeps and settings.web.wake_url is None:
        sentence = (
            "database.sleep_after_s is set without web.wake_url, so jobs released by a stopping replica, or made due "
            f"by a command or `relay portal`, wait for the next visit, up to "
            f"{exact_duration(settings.database.visit_s)}: set web.wake_url to the address of the replicas "
            "(docs/deploy/sleeping-databases.md)"
        )
        yield CheckResult("sleep", "warning", sentence)


def _notes(each: Destination) -> Iterator[CheckResult]:
    """What an operator should know about a valid destination."""
    for key in each.secrets:
        if isinstance(key, PrivateKey):
            text = (
                f"the receiver of {each.name} can verify signatures with {public_key(key)} and endpoint id "
                f"{key.endpoint_id}"
            )
            yield CheckResult("signing key", "ok", text)
    for name, own, total in (
        ("max_in_flight", each.max_in_flight, each.max_in_flight_total),
        ("rate_per_s", each.rate_per_s, each.rate_per_s_total),
    ):
        if own is not None and total is not None and total < own:
            text = f"{each.name}: {name} ({own:.15g}) has no effect, because {name}_total ({total:.15g}) is lower"
            yield CheckResult("limits", "ok", text)


def _served(settings: Settings, destinations: tuple[Destination, ...]) -> str:
    configured = pluralize(len(destinations), "destination")
    if not settings.endpoints.is_present:
        return configured
    return f"{configured} and tenant endpoints" if destinations else "tenant endpoints only"


def _timeouts(settings: Settings) -> str:
    longest_s, drain_s, replica = settings.max_deadline_s(), settings.stop_times().drain_s, settings.replica
    stop = f"drain {drain_s:.15g} s < grace {replica.termination_grace_s:.15g} s, lease {replica.lease_s:.15g} s"
    if longest_s < drain_s:
        return f"longest deadline {longest_s:.15g} s < {stop}"
    return (
        f"longest deadline {longest_s:.15g} s, {stop}; "
        "requests that outlast the drain are aborted at shutdown and retried"
    )
