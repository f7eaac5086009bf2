"""The relay does not expand `${NAME}` in its configuration, and warns about values that contain it."""

import pytest

from relay.config import warnings
from tests.support.config_loading import Load

SHOP = "destinations:\n  shop:\n    url: https://a.example/\n    secrets: [{env: S}]\n"


def keys(loaded: Load, text: str, **environ: str) -> list[str]:
    """Returns the key paths that get an unexpanded-variable warning."""
    found = [each for each in warnings(loaded(text, **environ)) if "does not expand" in each]
    assert all("{env: NAME}" in each and "API_KEY" not in each for each in found)
    return [each.split()[0] for each in found]


@pytest.mark.parametrize("value", ["${API_KEY}", "Key ${API_KEY:-none}", "$(API_KEY)", "$API_KEY", "Key $API_KEY"])
def test_shell_style_variable_in_a_header_warns(loaded: Load, value: str) -> None:
    assert keys(loaded, f"{SHOP}    headers: {{X-Api-Key: '{value}'}}") == ["destinations.shop.headers.X-Api-Key"]


@pytest.mark.parametrize("value", ["$5", "US$ 5", "a$B1", "$filter"])
def test_dollar_sign_that_is_not_a_variable_does_not_warn(loaded: Load, value: str) -> None:
    assert keys(loaded, f"{SHOP}    headers: {{X-Note: '{value}'}}") == []


def test_shell_style_variable_in_url_or_auth_warns(loaded: Load) -> None:
    text = (
        SHOP.replace("example/", "example/?key=$(API_KEY)") + "    auth: {basic: {username: $USER, password: {env: P}}}"
    )
    found = keys(loaded, text, P="${API_KEY}")
    assert found == [f"destinations.shop.{key}" for key in ("url", "auth.basic.username", "auth.basic.password")]


def test_shell_style_variable_in_defaults_warns_once(loaded: Load) -> None:
    assert keys(loaded, f"{SHOP}defaults: {{headers: {{X-Api-Key: $API_KEY}}}}") == ["defaults.headers.X-Api-Key"]
