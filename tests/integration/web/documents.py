"""The OpenAPI document in a strict form, which finds a key or a code that the document does not name."""

from typing import Any


def closed(node: Any) -> Any:
    """Returns a part of the document in which objects allow only their properties, and codes only their examples."""
    if isinstance(node, list):
        return [closed(each) for each in node]
    if not isinstance(node, dict):
        return node
    found = {key: closed(each) for key, each in node.items()}
    if found.get("type") == "object" and "properties" in found:
        return {"additionalProperties": False, **found}
    return {**found, "enum": found["examples"]} if "examples" in found else found
