"""The method and the path of a job's request, by the destination's setting `requests`.

Percent-encoding alone does not keep a value inside the destination's path: nginx and others decode `%2F` first, and
resolve `..` afterwards. So a value is also refused if it would leave the path, or name a folder, at such a server.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Protocol
from urllib.parse import quote, unquote

from relay.model.delivery import ErrorClass, RequestError
from relay.model.destination import RequestTemplate
from relay.rules.matching.topics import matches

PING_TOPIC = "relay.ping"
#: The request of a job that no entry of `requests` matches.
DEFAULT_TEMPLATE = RequestTemplate("*")
#: A test delivery that changes nothing. Many servers know no OPTIONS, and their 405 shows as well that they answer.
PING_TEMPLATE = RequestTemplate(PING_TOPIC, "OPTIONS", also_delivered=(405,))

_NAMES = ("entity_key", "entity_id", "tenant", "database")
_FIELD = re.compile(r"\{([^{}]*)\}")
_LITERAL = re.compile(r"(?:[A-Za-z0-9._~!$&'()*+,;=:@/-]|%[0-9A-Fa-f]{2})*")  # RFC 3986, section 3.3
# Servers on Windows take a backslash for a slash.
_DOTS = re.compile(r"(?:\A|[/\\])\.\.?(?:\Z|[/\\])")
#: Why a job has no value for a field.
MISSING_REASONS = {
    "entity_key": "the job has no entity key",
    "entity_id": "the job has no entity key with a colon",
    "tenant": "the job has no tenant",
    "database": "the job's database has no name",
}


class PathFields(Protocol):
    """What a path can have of a job, claimed or not."""

    @property
    def entity_key(self) -> str | None:
        """The job's entity key."""

    @property
    def tenant(self) -> str | None:
        """The job's tenant."""


def path_error(template: str) -> str | None:
    """Return why a text cannot be the `path` of an entry, or None if it can."""
    if template and not template.startswith("/"):
        return "must begin with /, since it is appended to the path of url"
    if fault := field_error(template):
        return fault
    if "?" in template:
        return "has a query string; move the parameters to query, as in query: {name: value}"
    if not all(map(_LITERAL.fullmatch, _FIELD.split(template)[::2])):
        return "has a character that is not allowed in a path; percent-encode it"
    if _DOTS.search(unquote(template)):
        return "has the segment . or .., but the request path must stay under url; shorten url instead"
    return None


def field_error(template: str) -> str | None:
    """Return an error message if a path or query value has an unknown field."""
    if set(field_names(template)) <= set(_NAMES):
        return None
    return "has an unknown field; the fields are {entity_key}, {entity_id}, {tenant} and {database}"


def path_with_query(path: str, query: Mapping[str, str]) -> str:
    """Return one template for `path` and `query`. Parameters are sorted, because Helm does not preserve their order."""
    pairs = [f"{quote(name, safe='')}={_encode_literals(value)}" for name, value in sorted(query.items())]
    return f"{path}?{'&'.join(pairs)}" if pairs else path


def _encode_literals(template: str) -> str:
    parts = _FIELD.split(template)
    return "".join(f"{{{part}}}" if index % 2 else quote(part, safe="") for index, part in enumerate(parts))


def field_names(template: str) -> list[str]:
    """Return the names of the fields in a path."""
    return _FIELD.findall(template)


def sort_by_precedence(forms: Sequence[RequestTemplate]) -> tuple[RequestTemplate, ...]:
    """Return topics first, then patterns from the longest to `*`. The written order is lost in Helm, which sorts."""
    return tuple(sorted(forms, key=lambda each: (each.topic.endswith("*"), -len(each.topic), each.topic)))


def find_template(forms: Sequence[RequestTemplate], topic: str) -> RequestTemplate:
    """Return the entry for a topic. `forms` are in the order of `sort_by_precedence`.

    No pattern applies to a test delivery, since its request may delete or overwrite. Even a POST to the URL could add
    a document to a collection.
    """
    if forms and topic == PING_TOPIC:
        return next((each for each in forms if each.topic == topic), PING_TEMPLATE)
    return next((each for each in forms if matches((each.topic,), topic)), DEFAULT_TEMPLATE)


def render_path(form: RequestTemplate, job: PathFields, database: str) -> RequestTemplate | RequestError:
    """Return the entry with the job's values in its path, or why one is unusable. A fault quotes no value."""
    values = path_values(job, database)
    parts = _FIELD.split(form.path)
    in_query = False
    for index, name in enumerate(parts[1::2]):
        in_query = in_query or "?" in parts[2 * index]
        value = values[name]
        if why := MISSING_REASONS[name] if value is None else _value_fault(name, value, in_query=in_query):
            return RequestError(ErrorClass.PATH, f"{form.method} {form.path} was not sent: {why}")
        parts[2 * index + 1] = quote(value or "", safe="")
    return replace(form, path="".join(parts))


def path_values(job: PathFields, database: str) -> dict[str, str | None]:
    """Return the value of each field that a path can have, or None."""
    _, colon, entity_id = (job.entity_key or "").partition(":")
    return {
        "entity_key": job.entity_key,
        "entity_id": entity_id if colon else None,
        "tenant": job.tenant,
        "database": database or None,
    }


def append_path(url: str, path: str) -> str:
    """Return a URL, or the target of a request line, with the path and query of `path` appended to its own."""
    if not path:
        return url
    before, mark, query = url.partition("?")
    path, _, added = path.partition("?")
    if added:
        mark, query = "?", f"{query}&{added}" if query else added
    return f"{before.removesuffix('/') if path else before}{path}{mark}{query}"


def _value_fault(name: str, value: str, *, in_query: bool) -> str | None:
    if not value:
        return f"{{{name}}} is empty, so the path would name the whole collection"
    if in_query:
        return None
    if _DOTS.search(value):
        return f"{{{name}}} is . or .., or has such a part, so the path could name a collection or leave it"
    if value.endswith(("/", "\\")):
        return f"{{{name}}} ends with a slash, so the path could name a collection"
    return None
