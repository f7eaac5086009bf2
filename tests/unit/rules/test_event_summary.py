"""The `{summary}` field of body templates, which describes a relay event in one line."""

import json

import pytest

from relay.config.event_examples import example_events
from relay.rules.matching.topics import EVENT_TOPICS
from relay.rules.requests.event_summary import MAX_SUMMARY_BYTES, summarize_event

HOSTILE = "<!channel>\n\x1b[2J\u202e\ud800" + "😀" * 100_000


def summary(topic, database="", destination="crm", **data):
    example = next(example_events(topic)).payload
    payload = {**example, "destination": destination, "data": {**example["data"], **data}}
    return summarize_event(topic, json.dumps(payload).encode(), database)


def test_outage_summary_has_the_duration_the_error_and_a_command():
    found = summary("relay.destination.failing", since="2026-01-31T09:24:56.5+00:00", why="500 Internal Server Error")
    assert found == "crm has been failing for 5 min: 500 Internal Server Error. Run `relay status crm`."


def test_dead_letter_summary_names_one_job_and_no_total():
    assert summary("relay.job.dead", count=2, job_ids=[4711, 4712], why=None) == (
        "crm has new dead letters, including job 4711. Run `relay dead groups --destination crm`."
    )


def test_summary_and_its_command_name_the_database():
    assert summary("relay.destination.paused", "north", why="Maintenance.", until=None) == (
        "[north] crm is paused: Maintenance. Run `relay status crm --database north`."
    )


@pytest.mark.parametrize("why", ["upgrade", "upgrade (until 2026-01-31 09:30:00Z)"])
def test_summary_of_a_timed_pause_has_its_end_time_once(why):
    assert summary("relay.destination.paused", why=why).startswith(
        "crm is paused: upgrade (until 2026-01-31 09:30:00Z). Run"
    )


@pytest.mark.parametrize(
    ("headline", "expected"),
    [
        ("crm is late: 5 jobs waiting", "crm is late: 5 jobs waiting"),
        ("crm.sync is failing", "crm: crm.sync is failing"),
    ],
)
def test_incident_summary_names_the_destination_once(headline, expected):
    assert summary("relay.job.delayed", headline=headline, remedy="fix it") == f"{expected}. Fix it."


@pytest.mark.parametrize("remedy", [f"run `relay job cancel {'x' * 1000} --topic a`", "run `relay capture '<!here>'`"])
def test_remedy_that_cannot_be_quoted_exactly_is_replaced_with_the_status_command(remedy):
    assert summary("relay.job.delayed", headline="crm is late", remedy=remedy) == "crm is late. Run `relay status crm`."


@pytest.mark.parametrize("topic", EVENT_TOPICS)
def test_every_relay_event_has_a_specific_summary(topic):
    for example in example_events(topic):
        found = summarize_event(topic, json.dumps(example.payload).encode(), "")
        assert topic not in found
        assert "None" not in found
        assert (example.payload["destination"] or "") in found


@pytest.mark.parametrize("topic", EVENT_TOPICS)
def test_hostile_text_gives_one_short_printable_line_with_a_complete_ending(topic):
    name = "n" * 63
    data = dict.fromkeys(("why", "headline", "remedy", "actor", "verb", "tenant", "origin", "source"), HOSTILE)
    found = summary(topic, name, name, **data)
    assert topic not in found
    assert len(found.encode()) <= MAX_SUMMARY_BYTES
    assert (found.isprintable(), "<" in found, found[-1]) == (True, False, ".")


@pytest.mark.parametrize(
    ("topic", "payload"),
    [
        ("relay.job.new_kind", b'{"version": 1, "destination": "crm", "data": {}}'),
        ("relay.new_group.event", b"{}"),
        ("relay.destination.resumed", b'{"version": 2, "destination": "crm", "data": {}}'),
        ("relay.job.dead", b'{"version": 1, "destination": "crm", "data": {"job_ids": []}}'),
        ("relay.job.dead", b"[]"),
        ("relay.job.dead", b"\xff"),
        ("relay.job.dead", b""),
    ],
)
def test_unknown_or_malformed_event_gets_a_generic_line(topic, payload):
    assert summarize_event(topic, payload, "") == f"New event: {topic}. Run `relay status`."


def test_summary_of_an_application_job_does_not_use_its_payload():
    payload = json.dumps(next(example_events("relay.job.dead")).payload).encode()
    assert summarize_event("order.paid", payload, "") == "New event: order.paid."
