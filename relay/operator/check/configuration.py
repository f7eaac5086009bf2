"""Checks what needs no database: the configuration, the files that it names, and the limits of this machine."""

import time
from collections.abc import Iterator, Sequence

from relay.config import Settings, warnings
from relay.config.dsn import parameters
from relay.config.memory import payload_plan
from relay.errors import ConfigError
from relay.http.resources.limits import memory_bytes, obtain_budget
from relay.http.sender import Sender
from relay.http.tls_context import why_slow
from relay.identity.authorities import why_none
from relay.model.destination import Destination, PrivateKey
from relay.operator.client_certificates import check_database_certificates, check_destination_certificates
from relay.operator.traps import deletes_without_path, doubled_braces, filtered_deletes, filtered_events
from relay.operator.verdict import Verdict
from relay.rules.requests.signing import public_key
from relay.text.counts import counted, some_of
from relay.text.times import exact_duration


def check_configuration(settings: Settings) -> tuple[list[Verdict], tuple[Destination, ...]]:
    """Returns the verdicts on the configuration, and its destinations if they can be resolved."""
    destinations: tuple[Destination, ...] = ()
    try:
        settings = settings.with_code(Sender().authenticators.load)
        destinations = settings.resolved_destinations()
        settings.resolved_tokens()
        settings.resolved_endpoints()
        settings.resolved_portal()
        Sender().read(destinations)
        summary = f"{_served(settings, destinations)}; {_timeouts(settings)}"
        found = [Verdict("configuration", "ok", summary)]
    except ConfigError as error:
        found = faults_of(error)
    found += [Verdict("configuration", "warning", sentence) for sentence in warnings(settings)]
    found += [*_connections(settings, destinations), _memory(settings, destinations)]
    found += _authorities(settings, destinations)
    found += check_destination_certificates(destinations, time.time())
    found += check_database_certificates(settings, time.time())
    found += [*_tls(settings), *_sleep(settings)]
    found += [note for each in destinations for note in _notes(each)]
    for each in destinations:
        found += [*filtered_events(each), *filtered_deletes(each), *deletes_without_path(each), *doubled_braces(each)]
    return found, destinations


def faults_of(error: ConfigError) -> list[Verdict]:
    """Returns a fault for each line of the error."""
    return [Verdict("configuration", "fault", line) for line in str(error).splitlines()]


def _connections(settings: Settings, destinations: Sequence[Destination]) -> list[Verdict]:
    """The budget of a replica that is started with the same limits as this command."""
    setting, endpoints = settings.replica.connection_budget, settings.endpoints
    budget = obtain_budget(setting, pool_size=settings.database_connections(), endpoints=endpoints.is_present)
    sentences = budget.warnings(setting, destinations, endpoint_in_flight=endpoints.max_in_flight)
    too_low = [Verdict("connections", "warning", sentence) for sentence in sentences]
    return too_low or [Verdict("connections", "ok", budget.sentence)]


def _memory(settings: Settings, destinations: Sequence[Destination]) -> Verdict:
    """The payload budget of a replica that is started with the same memory limit as this command."""
    plan = payload_plan(settings, destinations, memory_bytes())
    return Verdict("memory", "warning", plan.warning) if plan.warning else Verdict("memory", "ok", plan.sentence)


def _authorities(settings: Settings, destinations: Sequence[Destination]) -> Iterator[Verdict]:
    """Warns if something would be verified with the machine's certificate authorities, and there are none."""
    users = [each.name for each in destinations if each.url.lower().startswith("https:") and not each.tls.ca_file]
    if settings.endpoints.is_present and not settings.endpoints.tls.ca_file:
        users.append("endpoints")
    several = (dsn for _, dsn, *_ in settings.databases.connections())
    dsns = (settings.database.dsn, settings.database.listen_dsn, *several)
    if any((parameters(dsn.get_secret_value()) or {}).get("sslrootcert") == "system" for dsn in dsns if dsn):
        users.append("the database")
    if users and (why := why_none()):
        yield Verdict("tls", "warning", f"cannot verify certificates for {some_of(users)}, because {why}")


def _tls(settings: Settings) -> Iterator[Verdict]:
    if settings.endpoints.is_present and (why := why_slow()):
        advice = "most endpoint deliveries need a new connection, so allocate more CPU or use the container image"
        yield Verdict("tls", "ok", f"{why}; {advice} (docs/deploy/sizing.md)")


def _sleep(settings: Settings) -> Iterator[Verdict]:
    if settings.database.sleeps and settings.web.wake_token is None:
        sentence = (
            "database.sleep_after_s is set without web.wake_token, so a new job in a sleeping database waits for the "
            f"next visit, up to {exact_duration(settings.database.visit_s)}: set the token, and have producers "
            "send the wake request (docs/deploy/sleeping-databases.md)"
        )
        yield Verdict("sleep", "warning", sentence)
    elif settings.database.sleeps and settings.web.wake_url is None:
        sentence = (
            "database.sleep_after_s is set without web.wake_url, so jobs released by a stopping replica, or made due "
            f"by a command or `relay portal`, wait for the next visit, up to "
            f"{exact_duration(settings.database.visit_s)}: set web.wake_url to the address of the replicas "
            "(docs/deploy/sleeping-databases.md)"
        )
        yield Verdict("sleep", "warning", sentence)


def _notes(each: Destination) -> Iterator[Verdict]:
    """What an operator should know about a valid destination."""
    for key in each.secrets:
        if isinstance(key, PrivateKey):
            text = (
                f"the receiver of {each.name} can verify signatures with {public_key(key)} and endpoint id "
                f"{key.endpoint_id}"
            )
            yield Verdict("signing key", "ok", text)
    for name, own, total in (
        ("max_in_flight", each.max_in_flight, each.max_in_flight_total),
        ("rate_per_s", each.rate_per_s, each.rate_per_s_total),
    ):
        if own is not None and total is not None and total < own:
            text = f"{each.name}: {name} ({own:.15g}) has no effect, because {name}_total ({total:.15g}) is lower"
            yield Verdict("limits", "ok", text)


def _served(settings: Settings, destinations: tuple[Destination, ...]) -> str:
    configured = counted(len(destinations), "destination")
    if not settings.endpoints.is_present:
        return configured
    return f"{configured} and tenant endpoints" if destinations else "tenant endpoints only"


def _timeouts(settings: Settings) -> str:
    longest_s, drain_s, replica = settings.longest_deadline_s(), settings.stop_times().drain_s, settings.replica
    stop = f"drain {drain_s:.15g} s < grace {replica.termination_grace_s:.15g} s, lease {replica.lease_s:.15g} s"
    if longest_s < drain_s:
        return f"longest deadline {longest_s:.15g} s < {stop}"
    return (
        f"longest deadline {longest_s:.15g} s, {stop}; "
        "requests that outlast the drain are aborted at shutdown and retried"
    )
