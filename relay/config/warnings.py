"""Warnings about settings that are valid but probably a mistake."""

import os
import re
from collections.abc import Iterator, Mapping

from pydantic import BaseModel

from relay.config.cross_checks import LEASE_MARGIN_S
from relay.config.destinations import DestinationSettings
from relay.config.dsn import dsn_warnings
from relay.config.errors import KeyPath, format_key_path
from relay.config.library_files import tls_file_errors
from relay.config.secrets import REFERENCE_SYNTAX, UNEXPANDED_VARIABLE, Secret, find_secrets, secret_text
from relay.config.settings import Settings
from relay.config.url import origin
from relay.config.value_types import TOPIC_RULE, VALID_TOPIC_PATTERN
from relay.rules.matching.topics import is_event_topic, matches
from relay.rules.requests.method_and_path import PING_TOPIC
from relay.text.counts import pluralize
from relay.text.escaping import printable

_MAX_NAMES_SHOWN = 3
# Matches the content types that are compatible with a UTF-8 JSON body.
_JSON_CONTENT_TYPE = re.compile(
    r'(?:[^;]*json[^;]*|application/octet-stream *)(?:; *(?!charset=(?!"?utf-?8\b))[^; ][^;]*)*;? *', re.IGNORECASE
)


def warnings(settings: Settings) -> list[str]:
    """Returns all warning messages for these settings."""
    general = [
        *settings.origin.warnings,
        *_suspicious_secrets(settings),
        *(() if settings.origin.is_offline else tls_file_errors(settings, os.environ)),
        *_connection_string_warnings(settings),
        *_unexpanded_variables(settings),
    ]
    if not settings.destinations and settings.endpoints.is_present:
        return general
    if not settings.destinations:
        return [*general, "destinations: none is configured, so nothing is delivered; check --config and RELAY_CONFIG"]
    return [
        *general,
        *_impossible_topics(settings),
        *_suspicious_requests(settings),
        *_mislabeled_bodies(settings),
        *_unstored_responses(settings),
        *_short_lease(settings),
        # The container image and the Helm chart set web.port with a variable.
        *(() if settings.origin.is_offline else _unusable_tokens(settings)),
        *overlap_warnings(settings.destinations),
    ]


def _connection_string_warnings(settings: Settings) -> Iterator[str]:
    for path, dsn in settings.connection_strings():
        for message in dsn_warnings(dsn):
            yield f"{format_key_path(path)} {message}"


def _unexpanded_variables(settings: Settings) -> Iterator[str]:
    """Warns once per value about an unexpanded variable such as `${NAME}`. The value is not shown: it may be secret."""
    first_paths: dict[str, KeyPath] = {}
    for path, value in _leaf_values(settings, ()):
        if isinstance(value, Secret) and UNEXPANDED_VARIABLE.fullmatch(value.get_secret_value()):
            first_paths.setdefault(value.origin, path)
        elif isinstance(value, str) and UNEXPANDED_VARIABLE.search(value):
            first_paths.setdefault(value, path)
    for path in first_paths.values():
        yield (
            f"{printable(format_key_path(path))} has a variable such as ${{NAME}}, which the relay does not expand; "
            f"use a literal value or, for a URL, header or credential, pass the entire value as {REFERENCE_SYNTAX}"
        )


def _leaf_values(value: object, path: KeyPath) -> Iterator[tuple[KeyPath, object]]:
    """Yields each leaf value with its key path. Skips `endpoints.topics` and captures' queries, which are free-form."""
    if path[::2] == ("captures", "query"):
        return
    value = vars(value) if isinstance(value, BaseModel) else value
    if not isinstance(value, dict | tuple):
        yield path, value
    elif path != ("endpoints", "topics"):
        for key, item in enumerate(value) if isinstance(value, tuple) else value.items():
            yield from _leaf_values(item, (*path, key))


def _suspicious_secrets(settings: Settings) -> Iterator[str]:
    """Warns about secrets with a byte order mark, leading or trailing spaces, or invisible characters.

    These are not errors, because any text is a valid password or HMAC key.
    """
    passwords = (settings.database.password, *(password for *_, password in settings.databases.connections()))
    containers = [
        passwords,
        *((section.signatures, section.auth, section.httpx) for section in settings.destinations.values()),
    ]
    for source, secret in {secret.origin: secret for secret in _secrets_in(tuple(containers))}.items():
        text, name = secret.get_secret_value(), printable(source)
        if secret.had_bom:
            yield (
                f"{name} begins with a byte order mark, which the relay ignores but other systems may treat as part "
                "of the secret; check that they use the same value, and save the secret without the mark"
            )
        if text != text.strip() or not text.isprintable():
            yield (
                f"{name} has a leading or trailing space, a line break or an invisible character, which is treated as "
                "part of the secret; remove it unless it is intentional"
            )


def _secrets_in(value: object) -> Iterator[Secret]:
    if isinstance(value, Secret):
        yield value
    elif isinstance(value, BaseModel | tuple):  # iterating over a pydantic model yields (key, value) tuples
        for item in value:
            yield from _secrets_in(item)
    elif isinstance(value, dict):
        yield from (secret for _, secret in find_secrets(value))


def _impossible_topics(settings: Settings) -> Iterator[str]:
    for name, destination in settings.destinations.items():
        for topic in destination.topics:
            if not re.fullmatch(VALID_TOPIC_PATTERN, topic):
                yield f"destinations.{name}.topics: {topic!r} matches no job, since a topic has {TOPIC_RULE}"


def _suspicious_requests(settings: Settings) -> Iterator[str]:
    for name, destination in settings.destinations.items():
        for topic, *branch in destination.all_requests():
            if topic == PING_TOPIC:
                continue
            key = printable(format_key_path(("destinations", name, "requests", topic, *branch)))
            is_subscribed = any(
                matches([pattern], topic) or matches([topic], pattern) for pattern in destination.topics
            )
            if destination.topics and not is_subscribed and not branch:
                yield (
                    f"{key} matches none of the destination's topics, so it applies only to jobs that set this "
                    "destination explicitly"
                )


def _mislabeled_bodies(settings: Settings) -> Iterator[str]:
    for name, destination in settings.destinations.items():
        with_body = {
            format_key_path(key): request for key, request in destination.all_requests().items() if request.body
        }
        for key, request in with_body.items():
            if request.content_type and not _JSON_CONTENT_TYPE.fullmatch(request.content_type):
                yield printable(
                    f"destinations.{name}.requests.{key}.content_type is {request.content_type}, but body is always "
                    "JSON in UTF-8: remove content_type, or remove body and have the producer insert the bytes to send"
                )
        if with_body and "content-encoding" in map(str.lower, destination.headers):
            yield (
                f"destinations.{name}.headers has Content-Encoding, but bodies built from templates are never "
                "encoded: remove the header"
            )


def _unstored_responses(settings: Settings) -> Iterator[str]:
    if settings.retention.done_s == 0 and any(section.store_responses for section in settings.destinations.values()):
        yield (
            "store_responses has no effect, because retention.done_s is 0 and a response is deleted with its job; "
            "raise retention.done_s"
        )


def _short_lease(settings: Settings) -> Iterator[str]:
    """Warns if `replica.lease_s` is too short for the longest request timeout.

    A lease is renewed after a third of its duration, so a job that waits for a request slot may start with only two
    thirds of its lease left.
    """
    longest_s = max(destination.deadline_s for destination in settings.destinations.values())
    needed_s = 1.5 * (longest_s + LEASE_MARGIN_S)
    if settings.replica.lease_s < needed_s:
        yield (
            f"replica.lease_s, {settings.replica.lease_s:.15g} s, is short for a deadline of {longest_s:.15g} s: "
            f"jobs that wait for a slot may be released unsent and claimed again; {needed_s:.15g} s or more avoids this"
        )


def _unusable_tokens(settings: Settings) -> Iterator[str]:
    if settings.web.port == 0 and (settings.web.admin_token or settings.web.viewer_token):
        yield "web.admin_token or web.viewer_token is set, but web.port is 0, so there is no dashboard; set web.port"
    if settings.web.endpoints_token and settings.web.port == 0:
        yield "web.endpoints_token is set, but web.port is 0, so there is no API; set web.port"
    if settings.web.wake_token and settings.web.port == 0 and not settings.web.wake_url:
        yield "web.wake_token is set, but web.port is 0, so no wake request can arrive; set web.port"
    if settings.web.endpoints_token and not settings.endpoints.is_present:
        yield (
            "web.endpoints_token is set, but the endpoints section is missing, so the API rejects every request with "
            "this token"
        )


def overlap_warnings(destinations: Mapping[str, DestinationSettings]) -> Iterator[str]:
    """Yields a warning for each group of destinations that could send the same idempotency key to the same receiver."""
    receivers: dict[tuple[object, ...], _Subscriptions] = {}
    for name, destination in destinations.items():
        if url := secret_text(destination.url):
            receivers.setdefault((*origin(url), destination.key_suffix), _Subscriptions()).add(name, destination.topics)
    for subscriptions in receivers.values():
        for names in subscriptions.overlapping():
            yield (
                f"{_format_destinations(names)} have overlapping topics and the same origin: "
                "a receiver that deduplicates by idempotency key may drop all but the first request; "
                "give each destination its own key_suffix"
            )


class _Subscriptions:
    """Groups one receiver's destinations by overlapping topics, using union-find (disjoint sets).

    There may be thousands of destinations, so overlaps are found through topic indexes instead of pairwise comparison.
    """

    def __init__(self) -> None:
        self._parents: dict[str, str] = {}
        # Maps each topic or pattern to one destination that subscribes to it.
        self._by_topic: dict[str, str] = {}
        # Maps each topic prefix to destinations that subscribe to a topic or pattern with that prefix. One destination
        # may stand in for all the destinations already merged with it.
        self._by_prefix: dict[str, list[str]] = {}

    def add(self, name: str, topics: tuple[str, ...]) -> None:
        """Adds a destination, and merges its set with the sets of all earlier destinations whose topics overlap."""
        for topic in topics:
            self._parents.setdefault(name, name)
            covering = [topic, *(f"{prefix}*" for prefix in _prefixes(topic))]
            for other in filter(None, map(self._by_topic.get, covering)):
                self._union(other, name)
            if topic.endswith("*"):
                for other in self._by_prefix.pop(topic[:-1], []):
                    self._union(other, name)
            self._by_topic[topic] = name
            for prefix in _prefixes(topic):
                self._by_prefix.setdefault(prefix, []).append(name)

    def overlapping(self) -> list[list[str]]:
        """Returns the sets that have more than one destination."""
        sets: dict[str, list[str]] = {}
        for name in self._parents:
            sets.setdefault(self._find_root(name), []).append(name)
        return [names for names in sets.values() if len(names) > 1]

    def _union(self, first: str, second: str) -> None:
        self._parents[self._find_root(second)] = self._find_root(first)

    def _find_root(self, name: str) -> str:
        """Returns the destination that represents the set of `name`."""
        while (parent := self._parents[name]) != name:
            self._parents[name] = name = self._parents[parent]
        return name


def _prefixes(topic: str) -> list[str]:
    """Returns the topic's prefixes that end in a dot, plus the empty prefix if the pattern `*` matches the topic."""
    prefixes = [topic[: index + 1] for index, character in enumerate(topic) if character == "."]
    # The pattern `*` does not match the relay's own events. Assume that it does not overlap `relay.*` either, because
    # applications rarely have topics of their own with that prefix.
    return prefixes if is_event_topic(topic) or topic == "relay.*" else ["", *prefixes]


def _format_destinations(names: list[str]) -> str:
    paths = [f"destinations.{name}" for name in names]
    if len(paths) > _MAX_NAMES_SHOWN:
        return (
            f"{', '.join(paths[:_MAX_NAMES_SHOWN])} and {pluralize(len(paths) - _MAX_NAMES_SHOWN, 'more destination')}"
        )
    return f"{', '.join(paths[:-1])} and {paths[-1]}"
