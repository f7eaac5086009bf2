"""Unquoted numbers that YAML changes, such as `01234`, load with a warning in settings that accept any type."""

import pytest

from relay.config import warnings
from relay.errors import ConfigError
from tests.support.endpoints.installation import KEY
from tests.unit.config.snippets import HEAD, entry

ARGUMENT = HEAD.replace("requests:\n      a.*:\n", "httpx: {auth: 'httpx:DigestAuth', arguments: {account: VALUE}}")
EXAMPLE = "endpoints: {keys: [{env: KEY}], topics: {order.paid: {example: {account: VALUE}}}}"


def query_of(settings):
    return settings.destinations["chat"].requests["a.*"].query


@pytest.mark.parametrize(
    ("written", "sent"),
    [("01234", "1234"), ("+4915112345678", "4915112345678"), ("0x1F", "31"), ("-0", "0"), ("True", "true")],
)
def test_a_query_value_that_is_not_sent_as_written_loads_with_a_warning(loaded, written, sent):
    settings = loaded(entry(f"query: {{account: {written}}}"))
    [warning] = warnings(settings)
    assert "relay.yaml:7: destinations.chat.requests.a.*.query.account: " in warning
    assert "put it in quotes" in warning
    assert query_of(settings) == {"account": sent}


@pytest.mark.parametrize("written", ["1234", "0", "-5", "true", "yes", "12:30", "1_000", "'01234'", "'+49'"])
def test_a_query_value_that_is_sent_as_written_gets_no_warning(loaded, written):
    settings = loaded(entry("query:", f"  account: {written}"))
    assert warnings(settings) == []
    assert query_of(settings) == {"account": written.strip("'")}


def test_a_time_of_day_in_a_yaml_1_1_query_gets_a_warning(loaded):
    [warning] = warnings(loaded("%YAML 1.1\n---\n" + entry("query:", "  at: 12:30")))
    assert "query.at: " in warning


def test_unquoted_number_in_the_query_of_an_otherwise_request_gets_a_warning(loaded):
    [warning] = warnings(loaded(entry("when: {path: $.a, eq: 1}", "otherwise: {query: {account: 01234}}")))
    assert "a.*.otherwise.query.account: " in warning


def test_unquoted_template_field_in_a_query_is_rejected_with_advice(loaded):
    with pytest.raises(ConfigError, match="put text that contains a field or a comma in quotes"):
        loaded(entry("query:", "  id: {entity_id}"))


@pytest.mark.parametrize(
    ("lines", "key"),
    [
        (["body: {color: &color 0xFF0000}", "query: {color: *color}"], "query.color: "),
        (["query: {silent: &switch yes}", "body: {silent: *switch}"], "body.silent: "),
    ],
)
def test_warning_for_a_yaml_alias_names_the_setting_that_uses_the_alias(loaded, lines, key):
    [warning] = warnings(loaded(entry(*lines)))
    assert key in warning


def test_a_value_shared_by_body_and_query_gets_one_warning(loaded):
    assert len(warnings(loaded(entry("body: {to: &to +4915112345678}", "query: {to: *to}")))) == 1


@pytest.mark.parametrize("text", [ARGUMENT, EXAMPLE], ids=["httpx.arguments", "example"])
@pytest.mark.parametrize("written", ["01234", "+4915112345678", "0.12345678901234567891"])
def test_altered_number_in_httpx_arguments_or_topic_example_warns(loaded, text, written):
    [warning] = warnings(loaded(text.replace("VALUE", written), KEY=KEY))
    assert ".account: " in warning
    assert written not in warning


@pytest.mark.parametrize("text", [ARGUMENT, EXAMPLE], ids=["httpx.arguments", "example"])
def test_ordinary_number_in_httpx_arguments_or_topic_example_does_not_warn(loaded, text):
    assert warnings(loaded(text.replace("VALUE", "19.90"), KEY=KEY)) == []
