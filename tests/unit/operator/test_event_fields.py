"""`relay check` reports if a `requests` entry requires a field that a subscribed relay event lacks."""

import json
import re

import pytest

from relay.operator.check.event_fields import check_event_fields
from tests.support.config_loading import loaded

__all__ = ["loaded"]  # fixture

COUNT = {"body": {"text": "{$.data.count} dead"}}
FIRST_JOB = {"body": ["{$.data.job_ids[0]}"]}
INCIDENTS = "relay.job.delayed, relay.job.recovered"
IS_DEAD = {"path": "$.type", "eq": "relay.job.dead"}
IS_BILLING = {"path": "$.destination", "eq": "billing-eu"}


@pytest.fixture
def results_for(loaded):
    def run(topics, requests, **settings):
        chat = {"url": "https://chat.example/", "signed": False, "topics": topics, "requests": requests, **settings}
        [destination] = loaded(json.dumps({"destinations": {"chat": chat}})).resolved_destinations()
        return list(check_event_fields(destination))

    return run


@pytest.fixture
def warnings_for(results_for):
    return lambda *arguments, **settings: [each.sentence for each in results_for(*arguments, **settings)]


@pytest.mark.parametrize(
    ("topic", "entry", "level"),
    [
        ("relay.job.*", COUNT, "fault"),
        ("relay.job.*", {"when": {"path": "$.data.count", "gt": 1}, "otherwise": {}}, "fault"),
        ("relay.job.*", {"when": IS_DEAD, "otherwise": COUNT}, "fault"),
        ("relay.job.*", {"body": ["{$.nope}"], "when": IS_BILLING, "otherwise": {}}, "fault"),
        ("relay.ping", COUNT, "fault"),
        ("relay.job.*", {**COUNT, "when": IS_BILLING, "otherwise": {}}, "warning"),
        ("relay.operation", FIRST_JOB, "warning"),
    ],
)
def test_missing_field_is_a_fault_only_if_dead_letters_are_certain(results_for, topic, entry, level):
    assert [each.level for each in results_for([topic], {topic: entry})] == [level]


def summary(warning):
    found = re.match(r"destinations\.chat\.requests\.(\S+) requires (\S+), which is missing from (.+) events,", warning)
    return found.groups()


def test_the_warning_names_the_setting_the_field_the_topics_and_the_fix(warnings_for):
    assert warnings_for(["relay.job.*"], {"relay.job.*": COUNT}) == [
        (
            "destinations.chat.requests.relay.job.*.body requires {$.data.count}, which is missing from "
            "relay.job.delayed, relay.job.recovered events, so they become dead letters: correct the field or give it "
            "a default, or add a separate entry for each of these topics (docs/operate/events.md)"
        )
    ]


@pytest.mark.parametrize(
    ("topic", "entry", "setting", "field", "lacking"),
    [
        ("relay.job.dead", {"body": ["{$.data.cuont}", "{$.data.cuont}"]}, "body", "{$.data.cuont}", "relay.job.dead"),
        ("relay.job.dead", {"body": ["{$.data.why.text}"]}, "body", "{$.data.why.text}", "relay.job.dead"),
        ("relay.job.dead", {"body": ["{$.data.job_ids[1]}"]}, "body", "{$.data.job_ids[1]}", "some relay.job.dead"),
        ("relay.operation", FIRST_JOB, "body", "{$.data.job_ids[0]}", "some relay.operation"),
        ("relay.*", {"body": ["{entity_key_sha256}"]}, "body", "{entity_key_sha256}", "some relay.operation"),
        ("relay.*", {"path": "/{entity_key}"}, "path", "{entity_key}", "some relay.operation"),
        ("relay.job.delayed", {"path": "/{entity_id}"}, "path", "{entity_id}", "some relay.job.delayed"),
        ("relay.endpoint.failing", {"query": {"to": "{tenant}"}}, "query", "{tenant}", "relay.endpoint.failing"),
        (
            "relay.job.*",
            {"when": {"path": "$.data.count", "gt": 1}, "otherwise": {}},
            "when",
            "$.data.count",
            INCIDENTS,
        ),
        ("relay.job.*", {"when": IS_DEAD, "otherwise": COUNT}, "otherwise.body", "{$.data.count}", INCIDENTS),
        ("relay.job.*", {**COUNT, "when": IS_BILLING, "otherwise": {}}, "body", "{$.data.count}", INCIDENTS),
    ],
)
def test_a_required_field_that_an_event_lacks_is_reported(warnings_for, topic, entry, setting, field, lacking):
    assert list(map(summary, warnings_for([topic], {topic: entry}))) == [(f"{topic}.{setting}", field, lacking)]


@pytest.mark.parametrize(
    ("topics", "requests"),
    [
        (["relay.job.dead"], {"relay.*": COUNT}),
        (["relay.job.*"], {"relay.job.*": COUNT, "relay.job.delayed": {}, "relay.job.recovered": {}}),
        (["relay.*"], {"relay.*": {"body": ["{$.data.count|0}", "{tenant|null}", "{$.destination}", "{$.data}"]}}),
        (["relay.*"], {"relay.*": {"body": ["{topic}", "{sequence}", "{idempotency_key_sha256}", "{payload_text}"]}}),
        (["relay.job.dead"], {"relay.job.dead": {"body": ["{$.data.why}", "{$.data.job_ids[-1]}"]}}),
        (["relay.job.*"], {"relay.job.*": {"path": "/{entity_key}"}}),
        (["*", "relay.*"], {"*": COUNT}),
        (["*"], {"relay.*": COUNT, "relay.switched": COUNT}),
    ],
)
def test_template_that_renders_for_every_subscribed_event_does_not_warn(warnings_for, topics, requests):
    assert [each for each in warnings_for(topics, requests) if " requires " in each] == []


@pytest.mark.parametrize("guard", ["filter", "when"])
@pytest.mark.parametrize(
    ("topic", "condition", "field"),
    [
        ("relay.*", IS_DEAD, "{$.data.count}"),
        ("relay.*", {"path": "$.data.count", "exists": True}, "{$.data.count}"),
        ("relay.*", {"path": "$.destination", "prefix": "ep."}, "{$.data.tenant}"),
        ("relay.job.*", {"path": "$.destination", "eq": None}, "{$.data.subject}"),
        ("relay.operation", {"path": "$.data.count", "gt": 0}, "{$.data.job_ids[0]}"),
        ("relay.operation", {"path": "$.data.verb", "eq": "discard"}, "{$.data.job_ids[0]}"),
        ("relay.operation", IS_BILLING, "{entity_key}"),
    ],
)
def test_no_warning_if_a_condition_excludes_events_that_lack_the_field(warnings_for, guard, topic, condition, field):
    entry = {"body": [field]}
    if guard == "filter":
        assert warnings_for([topic], {topic: entry}, filter=condition) == []
    else:
        assert warnings_for([topic], {topic: {**entry, "when": condition, "otherwise": {}}}) == []


def test_warning_remains_if_the_filter_admits_events_that_lack_the_field(warnings_for):
    [warning] = warnings_for(["relay.job.*"], {"relay.job.*": COUNT}, filter=IS_BILLING)
    assert summary(warning)[2] == INCIDENTS


def test_a_ping_template_can_read_only_the_type_and_the_destination(warnings_for):
    [warning] = warnings_for([], {"relay.ping": {"body": ["{$.type}", "{$.destination}", "{$.data}", "{$.id|0}"]}})
    assert warning.startswith("destinations.chat.requests.relay.ping.body requires {$.data}, but a test delivery")
