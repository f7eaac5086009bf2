"""Builds the `{summary}` field of body templates: one line of plain text about a relay event, for a chat or a pager.

Only the payloads of reserved topics are read, because producers cannot insert those. The `why` of an event is an error
message or an operator's reason, and never a response body.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any

from relay.rules.matching.topics import is_event_topic
from relay.rules.requests.method_and_path import PING_TOPIC
from relay.text.commands import scope_to_database, shell_quote
from relay.text.counts import pluralize
from relay.text.escaping import printable
from relay.text.times import format_duration, format_time

#: The maximum size of a summary in UTF-8. PagerDuty has the lowest limit of the documented services, 1,024 characters.
MAX_SUMMARY_BYTES = 1_000
# Free text is shortened to these sizes, which leave room for the command at the end of the summary.
_MAX_REASON_BYTES, _MAX_NAME_BYTES = 400, 100
_ELLIPSIS = "…"
# Replaces "<", which starts a mention or a disguised link in Slack. A template has no way to escape it.
_LESS_THAN = "\N{SINGLE LEFT-POINTING ANGLE QUOTATION MARK}"
_INCIDENT_SUBJECTS = {"outbox:routing": "unrouted jobs", "outbox:timers": "timers", "outbox:captures": "captured rows"}
_DISABLED_BY = {"relay": "automatically", "operator": "by an operator", "tenant": "by its tenant"}


def summarize_event(topic: str, payload: bytes, database: str) -> str:
    """Returns what happened, where, why, and what to do next. `database` is "" if the relay serves only one.

    Any other job, and any event that this release does not understand, gets a line with its topic.
    """
    prefix = f"[{database}] " if database else ""
    summary = None
    if topic == PING_TOPIC:
        summary = "This is a test message from the relay."
    elif is_event_topic(topic):
        # An alert must be sent even if a later release has changed the event's fields.
        with suppress(ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError):
            summary = _Event(json.loads(payload), database, MAX_SUMMARY_BYTES - len(prefix.encode())).describe(topic)
    return _shorten(prefix + (summary or _describe_unknown(topic)), MAX_SUMMARY_BYTES)


def _describe_unknown(topic: str) -> str:
    return f"New event: {topic}." + (" Run `relay status`." if topic.startswith("relay.") else "")


class _Event:
    """A relay event's payload; see docs/operate/events.md. The methods raise if a field is missing or malformed."""

    def __init__(self, payload: Mapping[str, Any], database: str, max_bytes: int) -> None:
        self._payload, self._data = payload, payload["data"]
        self._name: str = payload["destination"] or ""
        self._database, self._max_bytes = database, max_bytes

    def describe(self, topic: str) -> str | None:
        """Returns the summary without the database prefix, or None for an unknown topic or version."""
        if self._payload["version"] != 1:
            return None
        if topic.startswith("relay.destination."):
            return self._describe_destination(topic)
        if topic.startswith("relay.endpoint."):
            return self._describe_endpoint(topic)
        return self._describe_jobs(topic) or self._describe_operation(topic)

    def _describe_destination(self, topic: str) -> str | None:
        name, status = self._name, self._suggest("status")
        match topic:
            case "relay.destination.failing":
                return f"{name} has been failing for {self._duration()}{self._reason()}. {status}"
            case "relay.destination.recovered":
                return f"{name} has recovered and is accepting jobs again."
            case "relay.destination.paused":
                reason = self._reason()
                until = self._data["until"] and f"until {self._time('until')}"
                # `relay pause --for` appends the end time to the reason, where shortening can remove it.
                end = f" ({until})" if until and until not in reason else ""
                return f"{name} is paused{reason}{end}. {status}"
            case "relay.destination.resumed":
                return f"{name} is no longer paused."
        return None

    def _describe_endpoint(self, topic: str) -> str | None:
        endpoint = f"Endpoint {self._name} of tenant {self._text('tenant')} at {self._text('origin')}"
        show = self._suggest("endpoint show")
        match topic:
            case "relay.endpoint.failing":
                return f"{endpoint} has been failing for {self._duration()}{self._reason()}. {show}"
            case "relay.endpoint.recovered":
                return f"{endpoint} has recovered and is accepting jobs again."
            case "relay.endpoint.disabled":
                return f"{endpoint} was disabled {_DISABLED_BY[self._data['by']]}{self._reason()}. {show}"
        return None

    def _describe_jobs(self, topic: str) -> str | None:
        name, groups = self._name, self._suggest("dead groups --destination")
        match topic:
            # These two omit `count`. With `latest_only`, it would not include the jobs of the skipped events.
            case "relay.job.dead":
                return f"{name} has new dead letters, including job {self._first_job()}{self._reason()}. {groups}"
            case "relay.entity.blocked":
                return f"{name} has dead letters that block later jobs, including job {self._first_job()}. {groups}"
            case "relay.job.delayed":
                return self._describe_delay()
            case "relay.job.recovered" if name:
                return f"{name} no longer has delayed jobs. The problem was detected at {self._time('since')}."
            case "relay.job.recovered":
                subject = self._text("subject")
                subject = _INCIDENT_SUBJECTS.get(subject) or subject.replace("table:", "the capture of ", 1)
                return f"The problem with {subject} is over. It was detected at {self._time('since')}."
        return None

    def _describe_delay(self) -> str:
        headline = self._text("headline", _MAX_REASON_BYTES)
        # The headline about a failing topic does not name the destination.
        if self._name and self._name not in headline.replace(":", "").split():
            headline = f"{self._name}: {headline}"
        remedy = printable(self._data["remedy"])
        summary = f"{headline}. {remedy[:1].upper()}{remedy[1:]}."
        # Omit a remedy that would have to be shortened or altered, because its commands could then select other jobs.
        is_usable = len(summary.encode()) <= self._max_bytes and "<" not in remedy
        return summary if is_usable else f"{headline}. {self._suggest('status')}"

    def _describe_operation(self, topic: str) -> str | None:
        name, data = self._name, self._data
        match topic:
            case "relay.replay.finished":
                result = f"{data['delivered']:,} of {pluralize(data['jobs'], 'job')} delivered"
                if data["dead"]:
                    result += f", {pluralize(data['dead'], 'dead letter')}"
                summary = f"Replay {data['replay']:d} to {name} {'was stopped' if data['stopped'] else 'has finished'}"
                return f"{summary}: {result}." + (
                    f" {self._suggest('dead groups --destination')}" if data["dead"] else ""
                )
            case "relay.backfill.finished":
                jobs = pluralize(data["jobs"], "job")
                return f"The backfill of {name} has finished: {jobs} copied from {self._text('source')}."
            case "relay.operation":
                targets = filter(None, [pluralize(data["count"], "job") if data["count"] else "", name])
                target = " of ".join(targets) or "the outbox"
                return f'{self._text("actor")} ran "{self._text("verb")}" on {target}{self._reason()}.'
        return None

    def _suggest(self, command: str) -> str:
        argument = f" {shell_quote(self._name)}" if self._name else ""
        return scope_to_database(f"Run `relay {command}{argument}`.", self._database)

    def _text(self, key: str, max_bytes: int = _MAX_NAME_BYTES) -> str:
        # An operator's reason has no length limit, so cut the text before processing it.
        line = printable(" ".join(self._data[key][: 2 * max_bytes].split()))
        return _shorten(line.replace("<", _LESS_THAN), max_bytes)

    def _reason(self) -> str:
        reason = self._data["why"] and self._text("why", _MAX_REASON_BYTES).rstrip(".")
        return f": {reason}" if reason else ""

    def _first_job(self) -> int:
        return int(self._data["job_ids"][0])

    def _time(self, key: str) -> str:
        return format_time(datetime.fromisoformat(self._data[key]))

    def _duration(self) -> str:
        """Returns how long the failure had lasted when the event was written, so that every attempt sends the same."""
        elapsed = datetime.fromisoformat(self._payload["timestamp"]) - datetime.fromisoformat(self._data["since"])
        seconds = max(0.0, elapsed.total_seconds())
        return format_duration(seconds if seconds < 60 else seconds // 60 * 60)


def _shorten(text: str, max_bytes: int) -> str:
    if len(encoded := text.encode()) <= max_bytes:
        return text
    return encoded[: max_bytes - len(_ELLIPSIS.encode())].decode(errors="ignore") + _ELLIPSIS
