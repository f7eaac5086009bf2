"""The chat, PagerDuty and CloudEvents recipes produce bodies that meet each vendor's rules, for any event content."""

import json
import textwrap
from dataclasses import replace
from itertools import product

import pytest
from cloudevents.core.bindings.http import HTTPMessage, from_http_event
from slack_sdk.models.blocks import Block

from relay.config import load, warnings
from relay.config.event_examples import example_events
from relay.http.sender import Sender
from relay.operator.check.event_fields import check_event_fields
from relay.operator.trials.ping import ping
from relay.rules.matching.topics import EVENT_TOPICS, matches
from relay.rules.outcomes.classify import MAX_DETAIL_LENGTH
from tests.support.doc_examples.wire import JOB
from tests.support.engine.standalone import new_deliverer
from tests.support.markdown import snippet

EVENTS = "docs/operate/events.md"
ROUTING_KEY = "r" * 32
LONGEST_NAME = "n" * 63
HOSTILE = '<!channel> @everyone <at>all</at> [a](https://a.example) "}]}'
# An error message of the maximum length, padded with characters that take two UTF-16 code units each.
ERROR = f"500 {HOSTILE}".ljust(MAX_DETAIL_LENGTH, "😀")
LONGEST_DATA = {
    "why": ERROR,
    "count": 2**31,
    "job_ids": [2**62] * 100,
    "subject": LONGEST_NAME,
    "headline": "h" * 400,
    "remedy": "run `relay job retry`",
}
CHATS = ["slack", "teams", "discord"]


@pytest.fixture
def all_configured(tmp_path):
    def read(text):
        file = tmp_path / "relay.yaml"
        file.write_text(text)
        urls = dict.fromkeys(("SLACK_URL", "TEAMS_URL", "DISCORD_URL"), "https://chat.example/secret")
        settings = load(file, {"RELAY_DATABASE_DSN": "dbname=app", "PAGERDUTY_KEY": ROUTING_KEY, **urls})
        assert warnings(settings) == []
        destinations = settings.resolved_destinations()
        assert [result for each in destinations for result in check_event_fields(each)] == []
        return destinations

    return read


@pytest.fixture
def configured(all_configured):
    return lambda text: all_configured(text)[0]


@pytest.fixture
async def send(receiver):
    async with Sender() as sender:

        async def deliver(destination, job):
            local = replace(destination, url=receiver.url())
            result = await new_deliverer(sender.send).deliver(job, local)
            assert result.settlement.status == "done", result
            return receiver.arrivals[-1]

        yield deliver


@pytest.fixture
def bodies(all_configured, send):
    """Returns a function that renders each event that a recipe subscribes to, with maximum-length values."""

    async def sent(recipe, database=LONGEST_NAME):
        destinations, found = all_configured(snippet(EVENTS, recipe)), {}
        for topic, destination in product(EVENT_TOPICS, destinations):
            if not matches(destination.topics, topic):
                continue
            assert topic not in found
            example = next(example_events(topic)).payload
            data = {key: LONGEST_DATA.get(key, value) for key, value in example["data"].items()}
            if topic == "relay.destination.paused":
                data["why"] = ERROR * 1_000  # an operator's reason has no length limit
            payload = json.dumps({**example, "destination": LONGEST_NAME, "data": data}).encode()
            job = replace(JOB, topic=topic, entity_key=LONGEST_NAME, body=payload, database_name=database)
            found[topic] = json.loads((await send(destination, job)).body)
        assert "relay.job.dead" in found
        return found

    return sent


def utf16_length(text):
    return len(text.encode("utf-16-le")) // 2


async def test_slack_recipe_sends_valid_blocks_and_no_mentions(bodies):
    for body in (await bodies("slack")).values():
        [block] = body["blocks"]
        assert Block.parse(block).to_dict() == block  # the SDK validates it
        assert (block["text"]["text"], block["text"]["type"]) == (body["text"], "plain_text")
        assert 0 < utf16_length(body["text"]) <= 3_000
        assert "<" not in body["text"]


async def test_teams_recipe_sends_one_text_run_within_the_size_limit(bodies):
    for body in (await bodies("teams")).values():
        [attachment] = body["attachments"]
        [block] = attachment["content"]["body"]
        [run] = block["inlines"]
        assert (block["type"], run["type"]) == ("RichTextBlock", "TextRun")
        assert len(json.dumps(body)) < 28_000


async def test_discord_recipe_disables_mentions_and_stays_within_2000_characters(bodies):
    for body in (await bodies("discord")).values():
        assert body["allowed_mentions"] == {"parse": []}
        assert utf16_length(body["content"]) <= 2_000


@pytest.mark.parametrize("recipe", CHATS)
async def test_chat_recipe_subscribes_only_to_alerts(bodies, recipe):
    assert {topic.split(".")[1] for topic in await bodies(recipe)} == {"job", "destination", "entity"}


@pytest.mark.parametrize("topic", ["relay.job.dead", "relay.entity.blocked"])
@pytest.mark.parametrize("recipe", CHATS)
def test_chat_recipe_coalesces_each_frequent_topic_in_a_queue_of_its_own(all_configured, recipe, topic):
    """Another topic in the same queue would prevent coalescing, and would wait for the shared rate limit."""
    [destination] = [each for each in all_configured(snippet(EVENTS, recipe)) if matches(each.topics, topic)]
    assert [each for each in EVENT_TOPICS if matches(destination.topics, each)] == [topic]
    assert matches(destination.latest_only, topic)


@pytest.mark.parametrize("recipe", CHATS)
async def test_ping_posts_a_test_message_with_a_chat_recipe(configured, receiver, recipe):
    destination = replace(configured(snippet(EVENTS, recipe)), url=receiver.url())
    await ping([destination], recipe)
    assert b"This is a test message from the relay." in receiver.arrivals[0].body


@pytest.mark.parametrize("recipe", [*CHATS, "pagerduty"])
async def test_outage_notification_contains_the_error_and_the_next_step(bodies, recipe):
    message = json.dumps((await bodies(recipe))["relay.destination.failing"])
    assert "has been failing for 0 s: 500 " in message
    assert f"Run `relay status {LONGEST_NAME} --database {LONGEST_NAME}`." in message


@pytest.mark.parametrize("recipe", [*CHATS, "pagerduty"])
async def test_dead_letter_notification_contains_the_job_id(bodies, recipe):
    assert str(2**62) in json.dumps((await bodies(recipe))["relay.job.dead"])


@pytest.mark.parametrize("recipe", [*CHATS, "pagerduty"])
async def test_delayed_jobs_notification_contains_the_headline_and_remedy(bodies, recipe):
    message = json.dumps((await bodies(recipe))["relay.job.delayed"])
    assert f"{LONGEST_DATA['headline']}. Run `relay job retry`." in message


async def test_pagerduty_recipe_sends_required_fields_within_the_size_limits(bodies):
    for body in (await bodies("pagerduty")).values():
        assert (body["routing_key"], body["payload"].keys() >= {"summary", "source", "severity"}) == (ROUTING_KEY, True)
        assert len(body["dedup_key"]) <= 255
        assert len(body["payload"]["summary"]) <= 1_024
        assert len(json.dumps(body)) < 512_000


@pytest.mark.parametrize(
    ("begins", "ends"),
    [
        ("destination.failing", "destination.recovered"),
        ("destination.paused", "destination.resumed"),
        ("job.delayed", "job.recovered"),
    ],
)
async def test_pagerduty_alert_is_resolved_only_by_an_event_from_the_same_database(bodies, begins, ends):
    north, south = await bodies("pagerduty", "north"), await bodies("pagerduty", "south")
    trigger, resolve = north[f"relay.{begins}"], north[f"relay.{ends}"]
    assert (trigger["event_action"], resolve["event_action"]) == ("trigger", "resolve")
    assert trigger["dedup_key"] == resolve["dedup_key"] != south[f"relay.{ends}"]["dedup_key"]


async def test_cloudevents_sdk_parses_the_request_of_the_cloudevents_recipe(configured, send):
    recipe = textwrap.indent(snippet("docs/produce/bodies.md", "cloudevents"), "    ")
    destination = configured(f"destinations:\n  bus:\n    url: https://bus.example/\n    signed: false\n{recipe}")
    arrival = await send(destination, JOB)
    event = from_http_event(HTTPMessage(dict(arrival.headers), arrival.body))
    assert (event.get_id(), event.get_type(), event.get_subject()) == (arrival.key, JOB.topic, JOB.entity_key)
    assert event.get_data() == json.loads(JOB.body)
