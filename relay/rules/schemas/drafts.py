"""Rewrites the keywords of older JSON Schema drafts as draft 2020-12, which OpenAPI 3.1 uses."""

import re
from typing import Any

_LATEST = 2020
_DRAFT = re.compile(r"https?://json-schema\.org/(?:draft-0([467])/|draft/(2019)-09/|draft/2020-12/)?schema#?")
ANNOTATIONS = {"title", "description", "default", "example", "examples", "deprecated", "readOnly", "writeOnly"}


def detect_draft(schema: dict[str, Any]) -> int:
    """Returns 4, 6, 7, 2019 or 2020, according to `$schema`. Raises ValueError for any other draft."""
    if "$schema" not in schema:
        return _LATEST
    if match := _DRAFT.fullmatch(str(schema["$schema"])):
        return int(match[1] or match[2] or _LATEST)
    raise ValueError("$schema is not draft 4, 6, 7, 2019-09 or 2020-12; correct it, or remove it to use 2020-12")


def upgrade(schema: dict[str, Any], draft: int) -> dict[str, Any]:
    """Returns one schema object with its keywords in draft 2020-12. Nested schemas are unchanged."""
    if draft <= 7 and "$ref" in schema:  # these drafts ignore the keywords next to a $ref
        return {key: value for key, value in schema.items() if key in {"$ref", "nullable", *ANNOTATIONS}}
    obsolete = set() if draft == _LATEST else {"id", "additionalItems", "dependencies"}
    result = {key: value for key, value in schema.items() if key not in obsolete}
    # A list in `items` and a boolean bound are invalid in 2020-12, so they are converted whatever the draft: schemas
    # from OpenAPI 3.0 and Pydantic 1 have no `$schema`.
    if isinstance(schema.get("items"), list):
        result["prefixItems"] = result.pop("items")
        if "additionalItems" in schema:
            result["items"] = result.pop("additionalItems", schema["additionalItems"])
    if draft != _LATEST and isinstance(dependencies := schema.get("dependencies"), dict):
        required = {name: value for name, value in dependencies.items() if isinstance(value, list)}
        result["dependentRequired"] = required
        result["dependentSchemas"] = {name: value for name, value in dependencies.items() if name not in required}
    for bound, exclusive in (("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")):
        if isinstance(result.get(exclusive), bool) and result.pop(exclusive) and bound in result:
            result[exclusive] = result.pop(bound)
    return result
