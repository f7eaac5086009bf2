"""Invalid destinations prevent startup, unless `skip_broken_destinations` is set."""

from pathlib import Path

import pytest

from relay.config import warnings
from relay.errors import ConfigError
from relay.operator.check.configuration import check_configuration
from tests.support.config_loading import Load, LoadErrors

DESTINATIONS = """
destinations:
  good: {url: 'https://a.example', secrets: [{env: S}]}
  bad: {%s}
"""
SKIP = "replica: {skip_broken_destinations: true}"
# These cover each stage of validation: parsing, cross-checking settings, and reading secrets and files.
BROKEN = {
    "url": ("url: 'https://0177.0.0.1', secrets: [{env: S}]", "url: 0177.0.0.1 is an unusual notation of 127.0.0.1"),
    "plain http": ("url: 'http://b.example', secrets: [{env: S}]", "url: plain http to b.example: use https, or set"),
    "secret": ("url: 'https://b.example', secrets: [{env: T}]", "secrets[0]: environment variable T is not set or"),
    "header": (
        "url: 'https://b.example', secrets: [{env: S}], headers: {Host: x}",
        "headers.Host: header 'Host' is set by the relay and cannot be replaced",
    ),
    "file": (
        "url: 'https://b.example', secrets: [{env: S}], tls: {ca_file: /nope.pem}",
        "tls.ca_file: /nope.pem cannot be read: No such file or directory",
    ),
}
broken = pytest.mark.parametrize(("settings", "why"), BROKEN.values(), ids=BROKEN)


@broken
def test_one_invalid_destination_prevents_loading(refused: LoadErrors, settings: str, why: str) -> None:
    [line] = refused(DESTINATIONS % settings)
    assert line.startswith(f"relay.yaml:4: destinations.bad.{why}")


@broken
def test_invalid_destinations_are_skipped_if_configured(loaded: Load, tmp_path: Path, settings: str, why: str) -> None:
    found = loaded(SKIP + DESTINATIONS % settings)
    assert [each.name for each in found.resolved_destinations()] == ["good"]
    [(name, message)] = found.broken_destinations().items()
    assert name == "bad"
    assert message.startswith(f"{tmp_path}/relay.yaml:4: destinations.bad.{why}")
    faults = [each.sentence for each in check_configuration(found)[0] if each.level == "fault"]
    assert faults == [f"{message}; replicas skip this destination, and its jobs wait"]
    assert found.destination_names() == {"good", "bad"}


def test_skipping_can_be_configured_by_a_variable(loaded: Load) -> None:
    found = loaded(DESTINATIONS % BROKEN["url"][0], RELAY_REPLICA_SKIP_BROKEN_DESTINATIONS="true")
    assert found.broken_destinations().keys() == {"bad"}


def test_all_errors_of_a_skipped_destination_are_kept(loaded: Load) -> None:
    found = loaded(SKIP + DESTINATIONS % "url: 'https://b.example', secrets: [{env: T}, {env: U}]")
    assert len(found.broken_destinations()["bad"].splitlines()) == 2


@pytest.mark.parametrize(
    "text",
    [
        SKIP + "\ndestinations: {a: {url: 'https://a.example', secrets: [{env: T}]}}",
        SKIP + "\ndefaults: {deadline_s: -1}" + DESTINATIONS % BROKEN["url"][0],
        SKIP + "\ndefaults: {deadline_s: 100}" + DESTINATIONS % BROKEN["plain http"][0],
        SKIP + "\nreplicas: {}" + DESTINATIONS % BROKEN["url"][0],
        SKIP + "\ndestinations: 5",
    ],
    ids=["none is left", "a fault of all", "a conflict between keys of all", "a fault elsewhere", "no mapping at all"],
)
def test_errors_that_are_not_specific_to_one_destination_are_not_skipped(loaded: Load, text: str) -> None:
    with pytest.raises(ConfigError):
        loaded(text).resolved_destinations()


def test_valid_destinations_are_not_reported_as_broken(loaded: Load) -> None:
    found = loaded(SKIP + DESTINATIONS % "url: 'https://b.example', secrets: [{env: S}]")
    assert (len(found.resolved_destinations()), found.broken_destinations(), warnings(found)) == (2, {}, [])
