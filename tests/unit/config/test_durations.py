"""Every setting measured in seconds accepts a duration with units, such as `5m`."""

import pytest

from relay.config import Settings
from relay.text.times import parse_duration
from tests.support.config_loading import Load, LoadErrors

DURATIONS = {"30s": 30, "5m": 300, "1h": 3_600, "7d": 604_800, "2w": 1_209_600, "250ms": 0.25, "86400s": 86_400}
DURATIONS |= {"1.5h": 5_400, "1h30m": 5_400, "1 h 20 min": 4_800, "5 minutes": 300, "1 day": 86_400, "1m0.5s": 60.5}


@pytest.mark.parametrize(("text", "seconds"), DURATIONS.items())
def test_duration_parses_the_same_in_file_environment_and_cli(loaded: Load, text, seconds):
    settings = loaded(
        f"retention: {{done_s: {text}}}",
        RELAY_RETENTION_DEAD_S=text,
        RELAY_DEFAULTS_RETRY=f'{{"retry_after_cap_s": "{text}"}}',
    )
    read = (settings.retention.done_s, settings.retention.dead_s, settings.defaults.retry.retry_after_cap_s)
    assert {*read, parse_duration(text)} == {seconds}


def test_every_setting_in_seconds_accepts_a_duration():
    sections = Settings.model_json_schema()["$defs"].values()
    keys = [(key, each) for section in sections for key, each in section["properties"].items() if key.endswith("_s")]
    numbers_only = {key for key, each in keys if each.get("anyOf", [each])[0].get("format") != "seconds"}
    assert numbers_only == {"rate_per_s"}


@pytest.mark.parametrize(
    "text", ["5M", "1h30", "1,5h", "-5s", "s", "1y", "1:30", "5 moons", "1s" * 20_000 + "x"], ids=lambda text: text[:9]
)
def test_malformed_duration_is_rejected_with_examples(refused: LoadErrors, text):
    [line] = refused(f"retention:\n  dead_s: {text}")
    assert line.startswith("relay.yaml:2: retention.dead_s: ")
    assert line.endswith("expected seconds, or a duration such as 500ms, 30s, 5m, 1h30m or 7d")


@pytest.mark.parametrize(("text", "limit"), [("0s", "greater than 0"), ("366d", "less than or equal to 31536000")])
def test_range_limits_apply_to_durations_with_units(refused: LoadErrors, text, limit):
    [line] = refused(f"retention: {{dead_s: {text}}}")
    assert line.endswith(f"must be {limit}")


def test_rate_setting_rejects_a_duration(refused: LoadErrors):
    [line] = refused("defaults: {rate_per_s: 5m}")
    assert "must be a valid number" in line
