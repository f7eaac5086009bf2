"""Validates responses against a strict copy of the OpenAPI document, to detect undocumented keys and codes."""

from typing import Any

from jsonschema import Draft202012Validator

from relay.web.admin.openapi import document


def make_strict(node: Any) -> Any:
    """Returns a copy of a schema that forbids additional properties and treats each `examples` list as an enum."""
    if isinstance(node, list):
        return [make_strict(each) for each in node]
    if not isinstance(node, dict):
        return node
    found = {key: make_strict(each) for key, each in node.items()}
    if found.get("type") == "object" and "properties" in found:
        return {"additionalProperties": False, **found}
    return {**found, "enum": found["examples"]} if "examples" in found else found


DOCUMENT = document()
_CLOSED = make_strict(DOCUMENT["components"])


def validate_response(method: str, path: str, status: int, content: Any) -> None:
    """Raises ValidationError unless the document describes this response."""
    [template] = [each for each in DOCUMENT["paths"] if _fits(each, path)]
    operation = DOCUMENT["paths"][template][method.lower()]
    responses = operation["responses"]
    response = responses.get(str(status)) or DOCUMENT["components"]["responses"]["Refused"]
    schema = {**response["content"]["application/json"]["schema"], "components": _CLOSED}
    Draft202012Validator(schema).validate(content)


def _fits(template: str, path: str) -> bool:
    ours, theirs = template.split("/"), path.split("/")
    return (
        len(ours) == len(theirs)
        and all(one == other or one.startswith("{") for one, other in zip(ours, theirs, strict=True))
        and (template == path or path not in DOCUMENT["paths"])
    )
