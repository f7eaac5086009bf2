"""Exports the topic catalog as an OpenAPI 3.1 document with one webhook per topic. Customers read this document."""

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from relay.model.endpoints import CatalogTopic, EndpointPolicy
from relay.rules.schemas.bundle import TopicSchema, unique_name
from relay.rules.schemas.traversal import COMPONENTS

_REQUIRED_HEADERS = {
    "webhook-id": "The event's id, which is the same on every attempt. Use it to detect duplicates.",
    "webhook-timestamp": "The time of this attempt, in seconds since the Unix epoch.",
    "webhook-signature": (
        "Space-separated Standard Webhooks signatures of `webhook-id`, `webhook-timestamp` and the body. Accept the "
        "request only if one of them is valid for your signing secret."
    ),
    "Idempotency-Key": "The event's idempotency key.",
    "Relay-Topic": "The event's topic.",
    "Relay-Attempt": "The number of this attempt, starting at 1.",
}
_OPTIONAL_HEADERS = {
    "Relay-Entity-Key": "The percent-encoded key of the entity that the event belongs to.",
    "Relay-Redrive": "`true` if the event was resent, so it may be a duplicate or out of order.",
    "Relay-Test": "`true` if this is a test event, whose payload is the topic's example, or else a placeholder.",
}


def export_catalog(
    title: str, topics: Iterable[CatalogTopic], schemas: Mapping[str, TopicSchema], policy: EndpointPolicy
) -> str:
    """Returns the document as JSON. It includes only the schemas of `topics`."""
    names = set[str]()
    headers = {unique_name(header["name"], names): header for header in _headers(policy)}
    webhooks, components, operations = {}, dict[str, Any](), set[str]()
    for topic in sorted(topics):
        content: dict[str, Any] = {"schema": {}}
        if schema := schemas.get(topic.name):
            content["schema"] = {"$ref": COMPONENTS + schema.root}
            components |= schema.components
        if topic.example is not None:
            content["example"] = json.loads(topic.example)
        operation = {
            "operationId": unique_name(f"receive {topic.name}", operations),
            "summary": topic.name,
            "description": topic.description,
            "parameters": [{"$ref": f"#/components/parameters/{name}"} for name in headers],
            "requestBody": {"required": True, "content": {"application/json": content}},
            "responses": {"2XX": {"description": "The event was accepted."}},
        }
        webhooks[topic.name] = {"post": operation}
    document = {
        "openapi": "3.1.0",
        "info": {"title": title, "version": "1.0.0"},
        "paths": {},  # optional in OpenAPI 3.1, but some generators require it
        "webhooks": webhooks,
        "components": {"schemas": components, "parameters": headers},
    }
    return json.dumps(document, indent=2) + "\n"


def _headers(policy: EndpointPolicy) -> Iterator[dict[str, Any]]:
    required, optional = dict(_REQUIRED_HEADERS), dict(_OPTIONAL_HEADERS)
    if "sequence" in policy.reveal:
        optional["Relay-Sequence"] = "The event's sequence number."
    for scheme, decodes_secret in policy.signatures:
        if scheme.header:
            key = "the base64-decoded part of your signing secret after `whsec_`" if decodes_secret else "your secret"
            prefix = f", prefixed with `{scheme.prefix}`" if scheme.prefix else ""
            required[scheme.header] = (
                f"The HMAC-{scheme.algorithm.upper()} of `{scheme.content}` in {scheme.encoding}{prefix}. The key is "
                f"{key}."
            )
        if scheme.timestamp_header:
            required[scheme.timestamp_header] = _REQUIRED_HEADERS["webhook-timestamp"]
        for name, field in scheme.default_headers:
            required[name] = _REQUIRED_HEADERS["webhook-id" if field == "{id}" else "Relay-Topic"]
    for name, text in (required | optional).items():
        yield {
            "name": name,
            "in": "header",
            "required": name in required,
            "description": text,
            "schema": {"type": "string"},
        }
