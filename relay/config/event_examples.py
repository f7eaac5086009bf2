"""Example payloads of relay events, which show the fields that a `requests` entry can rely on.

The first example of a topic has every field, with the longest lists. Any additional example has the nulls and the
shortest lists that the topic allows. tests/system/docs/test_events.py compares the examples with real events and with
the JSON Schemas in docs/operate/events.md.
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

_TIME = "2026-01-31T09:30:00+00:00"
_REASON = "503 Service Unavailable"
_DESTINATION = "billing"
_ENDPOINT = "ep." + "0" * 20
_MANY_JOBS = {"count": 100, "job_ids": list(range(1, 101))}
_ONE_JOB = {"count": 1, "job_ids": [1]}
_ENDPOINT_FIELDS = {"tenant": "acme", "origin": "https://acme.example"}
_DESTINATION_INCIDENT = {"subject": _DESTINATION, "code": "jobs_failing", "since": _TIME}
_ROUTING_INCIDENT = {"subject": "outbox:routing", "code": "jobs_unrouted", "since": _TIME}
_ADVICE = {"headline": "jobs are delayed", "remedy": "run `relay status`"}

# The `destination` and `data` of each example, by topic.
_EXAMPLES: Mapping[str, list[tuple[str | None, Mapping[str, object]]]] = {
    "relay.job.dead": [(_DESTINATION, {**_MANY_JOBS, "why": _REASON}), (_DESTINATION, {**_ONE_JOB, "why": None})],
    "relay.job.delayed": [
        (_DESTINATION, {**_DESTINATION_INCIDENT, **_ADVICE, "topics": list("abcde")}),
        (None, {**_ROUTING_INCIDENT, **_ADVICE, "topics": []}),
    ],
    "relay.job.recovered": [(_DESTINATION, _DESTINATION_INCIDENT), (None, _ROUTING_INCIDENT)],
    "relay.destination.paused": [
        (_DESTINATION, {"why": _REASON, "until": _TIME}),
        (_DESTINATION, {"why": _REASON, "until": None}),
    ],
    "relay.destination.resumed": [(_DESTINATION, {})],
    "relay.destination.failing": [(_DESTINATION, {"since": _TIME, "why": _REASON})],
    "relay.destination.recovered": [(_DESTINATION, {})],
    "relay.entity.blocked": [(_DESTINATION, _MANY_JOBS), (_DESTINATION, _ONE_JOB)],
    "relay.endpoint.failing": [(_ENDPOINT, {**_ENDPOINT_FIELDS, "since": _TIME, "why": _REASON})],
    "relay.endpoint.recovered": [(_ENDPOINT, _ENDPOINT_FIELDS)],
    "relay.endpoint.disabled": [
        (_ENDPOINT, {**_ENDPOINT_FIELDS, "by": "relay", "why": _REASON, "collects_until": _TIME}),
        (_ENDPOINT, {**_ENDPOINT_FIELDS, "by": "tenant", "why": None, "collects_until": None}),
    ],
    "relay.replay.finished": [(_DESTINATION, {"replay": 1, "jobs": 2, "delivered": 1, "dead": 1, "stopped": False})],
    "relay.backfill.finished": [(_DESTINATION, {"source": "search", "jobs": 1})],
    "relay.operation": [
        (_DESTINATION, {"actor": "ada", "verb": "redrive", "why": "fixed", **_MANY_JOBS}),
        (_DESTINATION, {"actor": "ada", "verb": "resume", "why": None, "count": 0, "job_ids": []}),
        (None, {"actor": "ada", "verb": "advance-ids", "why": None, "count": 0, "job_ids": []}),
    ],
}


class ExampleEvent(NamedTuple):
    """The job fields that a request template can read. The relay's own events never have a tenant."""

    payload: Mapping[str, Any]
    entity_key: str | None = None
    tenant: None = None


def example_events(topic: str) -> Iterator[ExampleEvent]:
    """Yields the example events of a topic, in the format that the SQL function outbox.write_event produces."""
    for destination, data in _EXAMPLES[topic]:
        payload = {"type": topic, "version": 1, "timestamp": _TIME, "destination": destination, "data": data}
        subject = str(data["subject"]) if "subject" in data else None
        yield ExampleEvent(payload, destination or subject)
