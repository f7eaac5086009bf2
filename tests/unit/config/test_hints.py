"""An unknown key or variable gets either a correct "did you mean" hint or no hint."""

import re

import pytest

from relay.config import Settings
from relay.config.hints.matching import suggest_setting
from relay.config.hints.synonyms import SYNONYMS, TOP_LEVEL
from relay.config.hints.tree import ANY, list_settings, setting_summary
from relay.operator.destinations.registry import unknown_destination_error

SETTINGS = list_settings(Settings)


def destination(text):
    return f"destinations: {{a: {{url: 'https://a.example', signed: false, {text}}}}}"


def suggestion(line):
    return found[1] if (found := re.search(r"did you mean (\S+)\?", line)) else None


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (destination("max_retries: 3"), "retry.max_attempts"),
        (destination("max_attempts: 3"), "retry.max_attempts"),
        (destination("retry: {limit: 3}"), "max_attempts"),
        (destination("timeoutMs: 3"), "deadline_s"),
        (destination("concurrency: 3"), "max_in_flight"),
        (destination("rate_limit: 3"), "rate_per_s"),
        (destination("signatures: [{preset: github, secret: {env: S}, heder: x}]"), "header"),
        (destination("max_wait_s: 3"), None),
        (destination("enabled: false"), None),
        (destination("retention: {dead_s: 3}"), None),
        (destination("retry: {timeout: 3}"), None),
        ("defaulst: {}", "defaults"),
        ("pool_size: 4", "database.pool_size"),
        ("connect_timeout_s: 4", "defaults.connect_timeout_s"),
        ("replica: {pool_size: 4}", "database.pool_size"),
        ("replica: {workers: 4}", "defaults.max_in_flight"),
        ("retention: {max_age_s: 4}", "done_s"),
        ("defaults: {retry: {max_atempts: 1}}", "max_attempts"),
        ("defaults: {url: x}", "destinations.NAME.url"),
        ("defaults: {events: [a]}\n" + destination(""), None),
        ("endpoints: {rate_limit: 4}", None),
    ],
)
def test_unknown_key_gets_the_expected_suggestion(refused, text, expected):
    assert [suggestion(line) for line in refused(text)] == [expected]


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("RELAY_DEFAULTS_MAX_RETRIES", "RELAY_DEFAULTS_RETRY"),
        ("RELAY_DEFAULTS_RETRY_MAX_ATTEMPTS", "RELAY_DEFAULTS_RETRY"),
        ("RELAY_TIMEOUT", "RELAY_DEFAULTS_DEADLINE_S"),
        ("RELAY_DATABASE_URL", "RELAY_DATABASE_DSN"),
        ("RELAY_RETENTION_DAYS", "RELAY_RETENTION_DONE_S"),
        ("RELAY_CONFIG_FILE", "RELAY_CONFIG"),
        ("RELAY_DEFAULTS_MAX_SIZE", None),
        ("RELAY_DESTINATIONS_A_URL", None),
        ("RELAY_ENABLED", None),
        ("RELAY_", None),
    ],
)
def test_unknown_variable_gets_the_expected_suggestion(refused, name, expected):
    assert [suggestion(line) for line in refused("", **{name: "3"})] == [expected]


@pytest.mark.parametrize(
    ("key", "words"),
    [
        ("ttl", "discarded"),
        ("deadline_ms", "Use seconds"),
        ("retries", "first attempt counts"),
        ("retry.cap_s", "nested"),
    ],
)
def test_hint_explains_the_suggested_setting(refused, key, words):
    assert words in refused(destination(f"{key}: 3"))[0]


def test_every_setting_has_a_summary():
    assert [path for path in SETTINGS if not setting_summary(path, Settings)] == []


@pytest.mark.parametrize("root", [(), ("destinations", ANY), ("database",), ("replica",), ("retention",), ("web",)])
def test_every_synonym_suggests_its_setting(root):
    for setting, synonyms in (SYNONYMS[root[0]] if root else TOP_LEVEL).items():
        for *section, key in (each.split(".") for each in synonyms.split()):
            assert suggest_setting(key, (*root, *section), SETTINGS) == (*root, *setting.split(".")), key


@pytest.mark.parametrize(
    ("given", "expected"), [("Shop_EU", "shop-eu"), ("sohp-eu", "shop-eu"), ("shop-us", None), ("shard2", None)]
)
def test_a_destination_is_suggested_only_for_a_typo(given, expected):
    assert suggestion(unknown_destination_error(given, ["shop-eu", "shard1"])) == expected
