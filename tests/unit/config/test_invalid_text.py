"""Keys and values with control characters or invalid Unicode."""

import pytest

from tests.support.config_loading import LoadErrors


@pytest.mark.parametrize("key", ["a\\r\\nb", "\\e[2J", "\\u2028", "\\x85"])
def test_an_error_about_a_key_with_a_line_break_is_one_line(refused: LoadErrors, key: str) -> None:
    [line] = refused(f'database: {{"{key}": 1}}')
    assert line.startswith("relay.yaml:1: database.")
    assert line.isprintable()


@pytest.mark.parametrize(
    "text",
    [
        'destinations: {"\\ud83d": {url: "https://a.example"}}',
        'destinations: {a: {url: "https://a.example/\\ud800"}}',
        'destinations: {a: {url: "https://a.example", topics: ["*", "\\U00110000"]}}',
    ],
)
def test_invalid_unicode_escape_is_rejected(refused: LoadErrors, text: str) -> None:
    [line] = refused(text)
    assert line == "relay.yaml:1: escape sequence that is not a Unicode character; write the character itself"


def test_a_secret_variable_must_be_utf_8(refused: LoadErrors) -> None:
    [line] = refused("database: {listen_dsn: {env: L}}", L="host=\udcff")
    assert line == "relay.yaml:1: database.listen_dsn: environment variable L is not UTF-8 text"


def test_a_setting_variable_must_be_utf_8(refused: LoadErrors) -> None:
    [line] = refused("log: {}", RELAY_WEB_HOST="a\udcff")
    assert line == "RELAY_WEB_HOST: web.host: is not UTF-8 text"
