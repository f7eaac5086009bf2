"""Conflicts where an `{env: NAME}` reference names a variable that would also override a setting."""

import pytest

from relay.config import warnings
from tests.support.config_loading import Load, LoadErrors
from tests.support.endpoints.installation import KEY

URL = "https://portal.example/hooks"
ENDPOINTS = "endpoints: {keys: [{env: KEY}], topics: {order.paid: {}}}\n"


def with_header(variable: str) -> str:
    return f"destinations: {{a: {{url: '{URL}', signed: false, headers: {{X: {{env: {variable}}}}}}}}}\n"


@pytest.mark.parametrize(
    ("name", "setting"), [("RELAY_REPLICA_NAME", "replica.name"), ("RELAY_PORTAL_URL", "portal.url")]
)
def test_reference_to_the_variable_of_another_setting_is_rejected(refused: LoadErrors, name, setting):
    [line] = refused(with_header(name), **{name: "hunter2"})
    assert line == (
        f"relay.yaml:1: destinations.a.headers.X: refers to {name}, which also sets {setting}; "
        "rename the variable, or copy it to another name if you want both"
    )


def test_conflicting_reference_inside_another_variable_is_rejected(refused: LoadErrors):
    [line] = refused("", RELAY_DEFAULTS_HEADERS='{"X": {"env": "RELAY_PORTAL_NAME"}}', RELAY_PORTAL_NAME="mine")
    assert line.startswith("RELAY_DEFAULTS_HEADERS: defaults.headers.X: refers to RELAY_PORTAL_NAME, which also sets")


def test_variable_that_its_own_setting_references_may_be_referenced_elsewhere(loaded: Load):
    text = "database: {dsn: {env: RELAY_DATABASE_DSN}, listen_dsn: {env: RELAY_DATABASE_DSN}}"
    database = loaded(text).database
    assert database.listen_dsn == database.dsn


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
