"""The request body settings `body`, `content_type` and `send_body` in a `requests` entry."""

import json
from dataclasses import replace

import pytest
import yaml

from relay.config.changes import Configuration, changed_keys
from relay.cooperative import run_blocking
from relay.rules.diagnosis.fingerprints import fingerprint_input
from relay.rules.requests.body import render_body
from tests.support.doc_examples.wire import JOB
from tests.support.markdown import inline_code, snippet, text
from tests.unit.config.snippets import entry


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ('"a {topik}"', "at character 3: unknown field; the fields are paths such as {$.total}, and {topic}"),
        ('"{}"', "unknown field"),
        ("'{\"a\": 1}'", "write {{ and }}"),
        ('"a}"', "unmatched closing brace"),
        ('"{topic"', "the field does not end with }"),
        ('"{$.a[*]}"', "wildcards and slices are not allowed"),
        ('"{$.a + 1}"', "expected a path such as"),
        ('"{$.a|none}"', "expected a default in JSON after |"),
        ('"{$.a|NaN}"', "expected a default in JSON after |"),
        (f'"{{$.{"a" * 254}}}"', "longer than 255 characters"),
        ('{"{topic}": 1}', "a key cannot contain a field"),
        ("{topic: null}", "quote it"),
        (".inf", "JSON does not support infinity"),
        ("0.12345678901234567890", "number that would be rounded"),
        ("0123", "leading zero"),
        ("{env: MISSING}", "MISSING is not set or empty; a mapping whose only key is env or file"),
    ],
    ids=lambda each: each[:20],
)
def test_invalid_body_value_is_rejected_with_its_line_number(refused, value, message):
    [line] = refused(entry("body:", "  first: 1", "  list:", "    - 1", f"    - {value}"))
    assert line.startswith("relay.yaml:11: destinations.chat.requests.a.*.body.list[1]")
    assert message in line


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        (["body:"], "body: is empty; write the body"),
        (["body: {a: {database}}"], "put text that contains a field or a comma in quotes"),
        (["body: {text: Order {$.id} is paid}"], "put text that contains a field in quotes"),
        (["""body: '{"text": "{$.s}"}'"""], "write the JSON as a mapping"),
        (["""body: '{{"text": "{$.s}"}}'"""], "write the JSON as a mapping"),
        (["body: |", "  {$.row}"], "write the JSON as a mapping"),
        (["body: 'a={$.s}'"], "would be sent as one quoted JSON string"),
        (["body: '{payload_text}'", "content_type: text/plain"], "remove it to send the payload unchanged"),
        (["body: '{database}'"], "databases is not set"),
        ([f"body: '{'{topic}' * 201}'"], "more than 200 fields"),
        (["body: {}", "send_body: false"], "body: has no effect"),
        (["content_type: a/b", "send_body: false"], "content_type: has no effect"),
        (['content_type: "a/b; c\\r\\nX: 1"'], "expected a media type"),
    ],
)
def test_invalid_body_settings_are_rejected_with_advice(refused, lines, message):
    [line] = refused(entry(*lines))
    assert (line.startswith("relay.yaml:7: "), message in line) == (True, True)


def test_ping_body_template_cannot_use_the_entity_key(refused):
    [line] = refused(entry("body: '{entity_key_sha256}'").replace("a.*", "relay.ping"))
    assert "a test delivery has no entity key or tenant" in line


def test_body_template_changes_the_url_component_of_the_config_fingerprint(loaded):
    [chat] = loaded(entry("body: {a: 1}")).resolved_destinations()
    [before] = loaded(entry("method: POST")).resolved_destinations()
    assert (fingerprint_input(chat).url != chat.url, fingerprint_input(before).url) == (True, chat.url)


def test_body_template_drops_the_jobs_content_encoding_header(loaded):
    [chat] = loaded(entry("body: {a: 1}")).resolved_destinations()
    job = replace(JOB, headers={"Content-Encoding": "gzip", "X-Shop": "7"})
    assert run_blocking(render_body(job, chat.requests[0], "")).headers == {"X-Shop": "7"}


def test_nested_secret_in_a_body_is_resolved_and_redacted(loaded):
    [chat] = loaded(entry("body: [{headers: {env: KEY}}]"), KEY="hunter2-key").resolved_destinations()
    assert run_blocking(render_body(JOB, chat.requests[0], "")).body == b'[{"headers":"hunter2-key"}]'
    assert "hunter2-key" in chat.redactions
    assert "hunter2" not in repr(chat)


def test_reload_detects_a_changed_body_value_or_body_secret(loaded):
    def configuration(value, key):
        settings = loaded(entry(f"body: [{value}, {{env: KEY}}]"), KEY=key)
        return Configuration(settings, settings.resolved_destinations())

    old = configuration("1", "old")
    found = [changed_keys(old, configuration(*each)) for each in (("1", "old"), ("true", "old"), ("1", "new"))]
    assert found == [[], ["destinations.chat.requests"], ["destinations.chat.requests"]]


def test_first_body_example_in_the_docs_renders_as_documented(loaded):
    page = "docs/produce/bodies.md"
    chat = {"url": "https://chat.example/", "signed": False, **yaml.safe_load(snippet(page, "first"))}
    [destination] = loaded(json.dumps({"destinations": {"chat": chat}})).resolved_destinations()
    payload = '{"order_id": 42, "total": 19.90}'
    sent = run_blocking(render_body(replace(JOB, body=payload.encode()), destination.requests[0], ""))
    assert {payload, sent.body.decode()} <= set(inline_code(text(page)))
    assert sent.content_type == "application/json"
