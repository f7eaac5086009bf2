"""The `requests` setting of a destination (per-topic request templates)."""

import pytest

from relay.config import load, warnings
from relay.config.changes import Configuration, changed_keys

SEARCH = "destinations:\n  search:\n    url: https://search.example/\n    signed: false\n    topics: [a.*]\n"
WHEN = "when: {path: $.a, eq: true}"


@pytest.mark.parametrize(
    ("topic", "entry", "key", "message"),
    [
        ("a.*", "method: GET", "method", "must be 'POST', 'PUT', 'PATCH' or 'DELETE'"),
        ("a.*", "methd: PUT", "methd", "did you mean method?"),
        ("a.*", "path: '{entity_id}'", "path", "must begin with /"),
        ("a.*", "path: '@other.example/'", "path", "must begin with /"),
        ("a.*", "path: '/{id}'", "path", "has an unknown field"),
        ("a.*", "path: '/a?b={entity_id}'", "path", "move the parameters to query"),
        ("a.*", "query: {id: '{id}'}", "query.id", "has an unknown field"),
        ("a.*", "query: {v: 1.10}", "query.v", "put the value in quotes"),
        ("a.*", "query: {key: {env: KEY}}", "query.key", "cannot be a secret reference"),
        ("a.*", "query: {in: '{database}'}", "query.in", "databases is not set"),
        ("a.*", f"{WHEN}, otherwise: DELETE", "otherwise", "must be a mapping, such as {method: DELETE, path:"),
        ("a.*", WHEN, "when", "requires otherwise"),
        ("a.*", "otherwise: {method: PUT}", "otherwise", "has no effect without when"),
        ("a.*", "when: {path: $.a, eq: 0.12345678901234567891}, otherwise: {}", "when.eq", "digits"),
        ("a.*", f"{WHEN}, otherwise: {{path: '/{{database}}'}}", "otherwise.path", "databases is not set"),
        ("a.*", f"{WHEN}, otherwise: {{body: [1], send_body: false}}", "otherwise.body", "has no effect"),
        ("a.*", f"{WHEN}, otherwise: {{{WHEN}}}", "otherwise.when", "unknown"),
        ("relay.ping", f"{WHEN}, otherwise: {{}}", "when", "has a fixed payload"),
        ("relay.ping", "query: {id: '{entity_id}'}", "query", "use fixed values"),
        *(("a.*", f"path: '/{each}'", "path", "percent-encode it") for each in ("a b", "ä", "#", "{", "%2{tenant}")),
        *(("a.*", f"path: '/{each}'", "path", "must stay under url") for each in ("..", "./a", "%2e%2E%2fa")),
        ("a.*", "path: '/{database}'", "path", "databases is not set"),
        ("a.*", "also_delivered: [503]", "also_delivered[0]", "less than or equal to 499"),
        ("relay.ping", "method: DELETE, path: /ping", "method", "cannot use DELETE"),
        ("relay.ping", "path: '/{entity_id}'", "path", "write a fixed path"),
        ("relay.ping", "method: PUT", "path", "would overwrite"),
        ("relay.ping", "method: PATCH, path: /all", "path", "would overwrite"),
    ],
)
def test_invalid_requests_entry_is_rejected_with_its_line_number(refused, topic, entry, key, message):
    [line] = refused(f"{SEARCH}    requests:\n      {topic}: {{{entry}}}\n      a.all: {{method: PUT, path: /all}}\n")
    assert line.startswith(f"relay.yaml:7: destinations.search.requests.{topic}.{key}: ")
    assert message in line


def test_reload_detects_changed_requests_and_ignores_their_order(loaded):
    entries = ("a.*: {}, a.b: {method: PUT}", "a.b: {method: PUT}, a.*: {}", "a.*: {}, a.b: {method: PATCH}")
    settings = [loaded(f"{SEARCH}    requests: {{{each}}}\n") for each in entries]
    old, same, new = (Configuration(each, each.resolved_destinations()) for each in settings)
    assert (changed_keys(old, same), changed_keys(old, new)) == ([], ["destinations.search.requests"])


def test_an_entry_that_matches_no_subscribed_topic_is_a_warning(loaded):
    [warning] = warnings(loaded(f"{SEARCH}    requests: {{'*': {{}}, a.b: {{}}, aa.b: {{}}, relay.ping: {{}}}}\n"))
    assert warning.startswith("destinations.search.requests.aa.b matches none of the destination's topics")


def test_path_without_database_placeholder_is_not_a_warning_because_keys_may_be_unique(tmp_path):
    file, entry = tmp_path / "relay.yaml", with_entry("method: PUT, path: '/{entity_id}'")
    file.write_text(f"{entry}databases: {{named: {{north: {{dsn: dbname=north}}}}}}\n")
    assert not warnings(load(file, {}))


def with_entry(entry):
    return f"{SEARCH}    requests:\n      a.*: {{{entry}}}\n"


@pytest.mark.parametrize(("otherwise", "body"), [("", ""), ("body: [2]", "[2]"), ("send_body: true", None)])
def test_otherwise_request_inherits_nothing_and_sends_no_body_by_default(loaded, otherwise, body):
    entry = f"method: PUT, path: /a, query: {{b: c}}, body: [1], {WHEN}, otherwise: {{{otherwise}}}"
    [destination] = loaded(with_entry(entry)).resolved_destinations()
    form = destination.requests[0].otherwise
    assert (form.method, form.path, form.body and form.body.text) == ("POST", "", body)


def test_secret_in_an_otherwise_body_is_redacted(loaded, tmp_path):
    (tmp_path / "key").write_text("hunter2-routing-key")
    entry = f"{WHEN}, otherwise: {{body: {{headers: {{file: '{tmp_path / 'key'}'}}}}}}"
    [destination] = loaded(with_entry(entry)).resolved_destinations()
    assert destination.redactions == ("hunter2-routing-key",)


def test_unquoted_yes_in_a_when_condition_warns(loaded):
    [warning] = warnings(loaded(with_entry("when: {path: $.a, eq: yes}, otherwise: {}")))
    assert "is read as a string, not a boolean" in warning


@pytest.mark.parametrize(
    ("query", "path"),
    [
        ("wait: true, n: 2", "?n=2&wait=true"),
        ("env: staging", "?env=staging"),
        ("'{a}=': 'ä &#{entity_id}%'", "?%7Ba%7D%3D=%C3%A4%20%26%23{entity_id}%25"),
    ],
)
def test_query_parameters_are_sorted_and_encoded(loaded, query, path):
    [destination] = loaded(with_entry(f"query: {{{query}}}")).resolved_destinations()
    assert destination.requests[0].path == path


@pytest.mark.parametrize("query", [r'a: "\ud800"', r'"\ud800": a', '"": a'])
def test_a_query_parameter_that_cannot_be_encoded_is_rejected(refused, query):
    [line] = refused(with_entry(f"query: {{{query}}}"))
    assert line.startswith("relay.yaml:7")
