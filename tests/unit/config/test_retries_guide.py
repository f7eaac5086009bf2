"""The YAML examples in "Retries and timeouts" load, and have the consequences that the guide describes."""

from pathlib import Path

import pytest

from relay.config import load
from relay.config.settings import Settings
from relay.errors import ConfigError
from relay.rules.backoff import retry_schedule_s
from tests.support.markdown import snippet

PAGE = "docs/operate/retries-and-timeouts.md"
DESTINATION = "destinations: {billing: {url: 'https://billing.example/', topics: ['*'], secrets: [{env: SECRET}]}}\n"
ENVIRON = {"RELAY_DATABASE_DSN": "postgresql://localhost/app", "SECRET": "whsec_" + "QUJD" * 8}


def _load(tmp_path: Path, example: str) -> Settings:
    file = tmp_path / "relay.yaml"
    file.write_text(DESTINATION + example)
    return load(file, ENVIRON)


def test_interval_example_doubles_the_delay_up_to_10_minutes(tmp_path: Path) -> None:
    [billing] = _load(tmp_path, snippet(PAGE, "interval")).resolved_destinations()
    assert retry_schedule_s(billing.retry, billing.retry.max_attempts) == [30, 60, 120, 240, 480, *[600] * 6]


@pytest.mark.parametrize(
    ("name", "addition", "early"),
    [("interval", "", False), ("interval", "    early: true\n", True), ("attempts", "", True)],
)
def test_only_a_custom_interval_turns_off_early_tries(tmp_path: Path, name: str, addition: str, *, early: bool) -> None:
    [billing] = _load(tmp_path, snippet(PAGE, name) + addition).resolved_destinations()
    assert billing.retry.early is early


def test_timeout_example_lets_requests_finish_during_shutdown(tmp_path: Path) -> None:
    settings = _load(tmp_path, snippet(PAGE, "timeout"))
    assert settings.shutdown_deadlines().drain_s > settings.max_deadline_s() == 60


def test_timeout_example_is_rejected_with_the_default_lease(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="lease_s"):
        _load(tmp_path, snippet(PAGE, "timeout").partition("replica:")[0])


def test_grace_period_example_aborts_requests_after_5_s(tmp_path: Path) -> None:
    assert _load(tmp_path, snippet(PAGE, "grace")).shutdown_deadlines().drain_s == 5
