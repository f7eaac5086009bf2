"""The OpenAPI document of the API: openapi.yaml, completed with what follows from the code."""

import functools
import inspect
from importlib.resources import files
from typing import Any, cast

import yaml
from pydantic import TypeAdapter
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue

from relay.captures.listing import CaptureList
from relay.config.yaml_parser import LOADER
from relay.endpoints.erasure import ErasedTenant
from relay.operator.bulk.route import Routed
from relay.operator.endpoints.changes import Added, Deleted
from relay.operator.endpoints.history import EndpointJobDetails, EndpointJobPage
from relay.operator.endpoints.outcomes import TenantOutcomes
from relay.operator.endpoints.oversight import FoundEndpoints
from relay.operator.endpoints.portal_links import PortalLink, PortalRevocation
from relay.operator.endpoints.resending import Resent
from relay.operator.endpoints.retrying import Retried
from relay.operator.endpoints.rotation import CurrentSecret
from relay.operator.endpoints.saving import ChangedEndpoint
from relay.operator.endpoints.trial import Trial
from relay.operator.jobs.dead_groups import DeadGroups
from relay.operator.jobs.listing import JobPage
from relay.operator.jobs.single import Cancelled
from relay.operator.operations.report import Report
from relay.operator.operations.summary import JobSummary
from relay.operator.replay.replays import Plan, Replay
from relay.operator.status.audit_log import Operation
from relay.operator.status.snapshot import Forecast
from relay.operator.status.traffic import Step
from relay.operator.trials.ping import Pinged, PingRequest
from relay.web.admin.database_paths import PARAMETER, in_database
from relay.web.admin.database_summary import DatabaseList
from relay.web.admin.local import Minute
from relay.web.admin.service import JobView, Overview

# The types that responses contain. Those of their fields are added.
_TYPES = (
    Added,
    Cancelled,
    CaptureList,
    ChangedEndpoint,
    CurrentSecret,
    DeadGroups,
    Deleted,
    EndpointJobDetails,
    EndpointJobPage,
    ErasedTenant,
    Forecast,
    FoundEndpoints,
    JobPage,
    JobSummary,
    JobView,
    Minute,
    Operation,
    Overview,
    PingRequest,
    Pinged,
    Plan,
    PortalLink,
    PortalRevocation,
    Replay,
    Report,
    Resent,
    Retried,
    Routed,
    Step,
    TenantOutcomes,
    Trial,
)
_SCHEMA = "#/components/schemas/{model}"


class _Schemas(GenerateJsonSchema):
    """Describes dataclasses as they are written: with every field. Their docstrings say None for null."""

    def dataclass_schema(self, schema: Any) -> JsonSchemaValue:
        """Implements the interface of pydantic."""
        properties = super().dataclass_schema(schema)["properties"]
        description = (inspect.getdoc(schema["cls"]) or "").replace("None", "null")
        return {
            "type": "object",
            "description": description,
            "required": list(properties),
            "additionalProperties": False,
            "properties": properties,
        }

    def field_title_should_be_set(self, schema: Any) -> bool:
        """Implements the interface of pydantic."""
        del schema
        return False


def outline() -> dict[str, Any]:
    """Returns openapi.yaml with the paths of endpoints.yaml. They have the paths and their parameters."""
    found = _read("openapi.yaml")
    found["paths"] |= endpoint_paths()
    return found


def endpoint_paths() -> dict[str, Any]:
    """Returns the paths of endpoints.yaml."""
    return cast("dict[str, Any]", _read("endpoints.yaml")["paths"])


def _read(name: str) -> dict[str, Any]:
    text = (files("relay.web.admin") / name).read_text("utf-8")
    return cast("dict[str, Any]", yaml.load(text, LOADER))  # noqa: S506 - it is one of the safe loaders


@functools.cache
def document(*, several: bool = False) -> dict[str, Any]:
    """Returns the document for one database or `several`. The first call takes ten times as long as `outline`."""
    found = outline()
    if several:
        added = _read("databases.yaml")
        found["paths"] = _of_several(found["paths"], added)
        found["info"]["description"] += f" {added['description']}"
    _, schemas = TypeAdapter.json_schemas(
        [(kind, "serialization", TypeAdapter(kind)) for kind in (*_TYPES, *([DatabaseList] if several else []))],
        schema_generator=_Schemas,
        ref_template=_SCHEMA,
    )
    found["components"]["schemas"] = schemas["$defs"]
    for name, added in found.pop("adds").items():
        schemas["$defs"][name]["properties"] |= added["properties"]
        schemas["$defs"][name]["required"] += added.get("required", ())
    for item in found["paths"].values():
        for method, operation in item.items():
            returns, takes = operation.pop("returns"), operation.pop("takes", None)
            operation.setdefault("tags", ["read" if method == "get" else "change"])
            operation["responses"] = {
                "200": {
                    "description": "The result.",
                    "content": _json({"$ref": _SCHEMA.format(model=returns)} if isinstance(returns, str) else returns),
                },
                "default": {"$ref": "#/components/responses/Refused"},
            }
            if takes is not None:
                content = _json({"additionalProperties": False, **takes})
                operation["requestBody"] = {"required": "required" in takes, "content": content}
    return found


def _of_several(paths: dict[str, Any], added: dict[str, Any]) -> dict[str, Any]:
    """Returns the paths that databases.yaml has `added`, and the given ones with the name of a database."""
    found = {"/openapi.json": paths.pop("/openapi.json"), **added["paths"]}
    for path, item in paths.items():
        found[in_database(path, f"{{{PARAMETER}}}")] = {
            method: {**operation, "parameters": [added["parameter"], *operation.get("parameters", ())]}
            for method, operation in item.items()
        }
    return found


def _json(schema: dict[str, Any]) -> dict[str, Any]:
    """Returns the content of a body that is a JSON object."""
    return {"application/json": {"schema": {"type": "object", **schema}}}
