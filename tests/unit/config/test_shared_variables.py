"""Conflicts where an `{env: NAME}` reference names a variable that would also override a setting."""

import re

import pytest

from relay.config import Settings, warnings
from relay.config.environment import setting_variables
from relay.config.released_keys import KEYS_BY_RELEASE
from relay.config.shared_variables import reference_only_variables
from tests.support.config_loading import Load
from tests.support.endpoints.installation import KEY
from tests.support.git import git
from tests.support.markdown import ROOT

URL = "https://portal.example/hooks"
ENDPOINTS = "endpoints: {keys: [{env: KEY}], topics: {order.paid: {}}}\n"


def with_header(variable: str, more: str = "") -> str:
    return f"destinations: {{a: {{url: '{URL}', signed: false, headers: {{X: {{env: {variable}}}}}{more}}}}}\n"


def header(settings: Settings) -> str:
    [destination] = settings.resolved_destinations()
    return dict(destination.headers)["X"]


def test_variable_referenced_by_a_destination_url_does_not_set_portal_url(loaded: Load):
    settings = loaded("destinations: {portal: {url: {env: RELAY_PORTAL_URL}, signed: false}}", RELAY_PORTAL_URL=URL)
    assert [each.url for each in settings.resolved_destinations()] == [URL]
    assert settings.resolved_portal() is None
    [warning] = warnings(settings)
    assert warning == (
        "RELAY_PORTAL_URL does not set portal.url, because destinations.portal.url refers to it; "
        "use a different variable name in that reference"
    )


@pytest.mark.parametrize(
    ("name", "path"),
    [(name, path) for name, path in setting_variables(Settings).items() if ".".join(path) not in KEYS_BY_RELEASE[0]],
)
def test_variable_in_an_env_reference_does_not_set_settings_added_after_the_first_release(loaded: Load, name, path):
    settings = loaded(with_header(name), **{name: "mine"})
    assert header(settings) == "mine"
    assert path not in settings.origin.variables


def test_variable_in_an_env_reference_never_sets_a_setting_added_in_the_future():
    content = {"endpoints": {}, "portal": {"name": {"env": "RELAY_PORTAL_FUTURE"}, "future": 1}}
    assert reference_only_variables(content, {("portal", "future"): "RELAY_PORTAL_FUTURE"}, {}) == {
        "RELAY_PORTAL_FUTURE"
    }


def test_variable_referenced_from_another_variable_does_not_set_a_setting(loaded: Load):
    text = f"destinations: {{a: {{url: '{URL}', signed: false}}}}"
    settings = loaded(text, RELAY_DEFAULTS_HEADERS='{"X": {"env": "RELAY_PORTAL_NAME"}}', RELAY_PORTAL_NAME="mine")
    assert (header(settings), settings.resolved_portal()) == ("mine", None)


def test_variable_in_an_env_reference_still_sets_a_setting_from_the_first_release(loaded: Load):
    settings = loaded(with_header("RELAY_REPLICA_NAME"), RELAY_REPLICA_NAME="one")
    assert (header(settings), settings.replica.name, warnings(settings)) == ("one", "one", [])


@pytest.mark.parametrize(
    ("more", "rest", "environ"),
    [
        (", latest_only: [a]", "", {}),
        ("", "replica: {connection_budget: 100}", {}),
        ("", ENDPOINTS, {"KEY": KEY}),
        ("", "", {"RELAY_REPLICA_CONNECTION_BUDGET": "100"}),
    ],
)
def test_referenced_variable_sets_its_setting_if_the_config_has_keys_as_new_as_that_setting(
    loaded: Load, more, rest, environ
):
    settings = loaded(with_header("RELAY_DEFAULTS_MAX_AGE_S", more) + rest, RELAY_DEFAULTS_MAX_AGE_S="600", **environ)
    assert (header(settings), settings.defaults.max_age_s) == ("600", 600)
    assert warnings(settings)[0].startswith("RELAY_DEFAULTS_MAX_AGE_S sets defaults.max_age_s, and destinations.a.")


def test_referenced_variable_does_not_set_a_setting_that_is_newer_than_all_config_keys(loaded: Load):
    text = with_header("RELAY_DEFAULTS_MAX_AGE_S") + "replica: {idle_poll_s: 9}"
    assert loaded(text, RELAY_DEFAULTS_MAX_AGE_S="600").defaults.max_age_s is None


def test_setting_may_reference_its_own_override_variable(loaded: Load):
    text = with_header("S") + "replica: {connection_budget: {env: RELAY_REPLICA_CONNECTION_BUDGET}}"
    settings = loaded(text, RELAY_REPLICA_CONNECTION_BUDGET="100")
    assert (settings.replica.connection_budget, warnings(settings)) == (100, [])


def test_list_item_may_reference_the_lists_override_variable(loaded: Load):
    settings = loaded(with_header("S") + ENDPOINTS.replace("KEY", "RELAY_ENDPOINTS_KEYS"), RELAY_ENDPOINTS_KEYS=KEY)
    assert settings.resolved_endpoints() is not None
    assert warnings(settings) == []


def test_variable_is_not_rejected_as_unknown_if_the_setting_that_references_it_is_overridden(loaded: Load):
    assert loaded("database: {dsn: {env: RELAY_MY_DSN}}", RELAY_MY_DSN="host=other").database.dsn


@pytest.mark.needs("git")
def test_keys_by_release_constant_matches_the_recorded_settings_of_each_release():
    known: set[str] = set()
    for commit, added in zip(("c051702", "1bb7ded", "09d82df", "5682305"), KEYS_BY_RELEASE, strict=True):
        # The current API baseline does not record which release added a key. Commit 0185b72f has per-release lists.
        recorded = git(ROOT, "show", f"0185b72f:tests/release/upgrade/{commit}.txt").decode()
        entries = recorded.replace("destinations.*", "destinations")
        known |= added
        assert known == {
            key for pair in re.findall(r"^setting ((\w+)(?:\.\w+)?)", entries, re.MULTILINE) for key in pair
        }
