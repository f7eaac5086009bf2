"""Converts the relay's settings to JSON Schema for the chart's `config`, `databases` and `destinations` values.

The `config` schema omits what the chart sets itself: the web servers' hosts and ports, the grace period, and the
`databases` and `destinations` sections.
"""

import json
from collections.abc import Mapping
from typing import Any

from relay.config.captures import KEYS_BY_KIND
from relay.rules.matching.filter_syntax import OPERATORS
from relay.text.durations import DURATION_PATTERN
from tests.support.chart.helm import CHART
from tests.support.settings_schema import schema_with_descriptions

Schema = dict[str, Any]

SCHEMA = CHART / "values.schema.json"

_NAME = {"type": "string", "pattern": "^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$"}
_DATABASE_NAME = {"pattern": "^[a-z0-9][a-z0-9_-]{0,62}$"}
_KEY = {"type": "string", "pattern": "^[-._a-zA-Z0-9]{1,253}$"}
_KEY_OF = {
    "type": "object",
    "additionalProperties": False,
    "required": ["name", "key"],
    "properties": {"name": _NAME, "key": _KEY},
}
_TEXT: Schema = {"type": "string", "minLength": 1}
_FILE: Schema = {"anyOf": [_TEXT, {"$ref": "#/definitions/mounted"}]}
_TEXT_OR_REFERENCE: Schema = {"anyOf": [_TEXT, {"$ref": "#/definitions/reference"}]}
# Maps the descriptive type names in the settings' schema to standard JSON Schema.
_KINDS: Mapping[str, Schema] = {
    "{env: NAME} or {file: PATH}": {"$ref": "#/definitions/reference"},
    "text, {env: NAME} or {file: PATH}": _TEXT_OR_REFERENCE,
    "URL, {env: NAME} or {file: PATH}": {
        "anyOf": [{"type": "string", "pattern": "^[Hh][Tt][Tt][Pp][Ss]?://"}, {"$ref": "#/definitions/reference"}]
    },
    "topic, `prefix.*` or `*`": _TEXT,
    "text, integer or boolean": {"type": ["string", "integer", "boolean"]},
    "JSON value": {"type": ["object", "array", "string", "number", "boolean", "null"]},
    "any value, {env: NAME} or {file: PATH}": {"type": ["object", "array", "string", "number", "boolean", "null"]},
    "JSON Schema or {file: PATH}": {"type": ["object", "null"]},
    "JSON with fields": {"type": ["object", "array", "string", "number", "boolean"]},
    "filter": {"anyOf": [{"$ref": "#/definitions/filter"}, {"type": "null"}]},
    "list of columns, `all`": {"anyOf": [{"const": "all"}, {"type": "array", "minItems": 1, "items": _TEXT}]},
    "column, link, list of them": {"type": ["string", "object", "array"]},
    "response check": {"type": ["object", "null"]},
    "any, public, list of networks": {
        "anyOf": [{"enum": ["any", "public"]}, {"type": "array", "minItems": 1, "items": _TEXT}]
    },
}
_KEPT = {
    "type",
    "const",
    "enum",
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "minLength",
    "maxLength",
    "pattern",
    "description",
    "uniqueItems",
}
_SET_BY_CHART = {
    *((section, key) for section in ("web", "portal") for key in ("host", "port")),
    ("replica", "termination_grace_s"),
    ("databases",),
    ("destinations",),
}


def definitions() -> Schema:
    """Returns the schema definitions for secret references, destinations, databases and the rest of relay.yaml."""
    tree = schema_with_descriptions()
    levels = tree["$defs"]
    mounted = _one_of(secretKeyRef=_KEY_OF, configMapKeyRef=_KEY_OF)
    databases = _level(levels["DatabasesSection"], levels, ("databases",))
    databases["properties"]["named"] |= {"propertyNames": _DATABASE_NAME}
    databases["properties"]["named"]["additionalProperties"] |= {"required": ["dsn"]}
    databases["properties"]["listed"] |= {"required": ["dsn", "query"]}
    return {
        "mounted": mounted,
        "reference": _one_of(env=_TEXT, file=_TEXT, secretKeyRef=_KEY_OF, configMapKeyRef=_KEY_OF),
        "filter": _filter(),
        "destination": _level(levels["DestinationSettings"], levels, ("destinations", "*")),
        "databases": databases,
        "owner": _owner(_level(levels["DatabaseSection"], levels, ("database",))),
        "owners": _owners(),
        "config": {key: each for key, each in _level(tree, levels, ()).items() if key != "description"},
    }


def _owner(database: Schema) -> Schema:
    """Returns the schema of `migrate.database`."""
    keys = ("dsn", "password", "identity", "aws_role_arn", "azure_client_id")
    return database | {"properties": {key: database["properties"][key] for key in keys}}


def _owners() -> Schema:
    """Returns the schema of `migrate.databases`."""
    closed = {"type": "object", "additionalProperties": False}

    def login(dsn: str, password: str) -> Schema:
        properties = {dsn: _TEXT_OR_REFERENCE, password: {"$ref": "#/definitions/reference"}}
        return closed | {"required": [dsn], "properties": properties}

    named = {"type": "object", "additionalProperties": login("dsn", "password")}
    return closed | {"properties": {"named": named, "listed": login("base_dsn", "base_password")}}


def _filter() -> Schema:
    """Returns the schema of a filter. Only `relay check` validates a filter's limits and path syntax."""
    part = {"$ref": "#/definitions/filter"}
    parts = {"type": "array", "minItems": 1, "items": part}
    value = {"type": ["string", "number", "boolean", "null"]}
    operators = {
        "eq": value,
        "in": {"type": "array", "minItems": 1, "items": value},
        **{name: {"type": ["string", "number"]} for name in ("lt", "lte", "gt", "gte")},
        "prefix": _TEXT,
        "exists": {"type": "boolean"},
    }
    assert tuple(operators) == OPERATORS
    test = {
        "type": "object",
        "additionalProperties": False,
        "required": ["path"],
        "minProperties": 2,
        "properties": {"path": {"type": "string", "pattern": "^[$]"}, **operators},
    }
    return {"anyOf": [_one_of(**{"all": parts, "any": parts, "not": part}), test]}


def _one_of(**properties: Schema) -> Schema:
    return {
        "type": "object",
        "additionalProperties": False,
        "minProperties": 1,
        "maxProperties": 1,
        "properties": properties,
    }


def _level(level: Schema, levels: Schema, path: tuple[str, ...]) -> Schema:
    properties = {
        key: _converted(each, levels, (*path, key))
        for key, each in level["properties"].items()
        if (*path, key) not in _SET_BY_CHART
    }
    return {"type": "object", "additionalProperties": False, "properties": properties} | (
        {"required": ["url"]} if path[:1] == ("destinations",) and len(path) == 2 else {}
    )


def _converted(schema: Schema, levels: Schema, path: tuple[str, ...]) -> Schema:
    if name := schema.get("$ref", "").rpartition("/")[2]:
        return _level(levels[name], levels, path)
    described = {"description": schema["description"].replace("\n", " ")} if "description" in schema else {}
    if path[-1].endswith("_file"):
        return _FILE | described
    if options := schema.get("anyOf"):
        return {"anyOf": [_converted(each, levels, path) for each in options]} | described
    if kind := _KINDS.get(schema["type"]):
        return kind | described
    kept = {key: each for key, each in schema.items() if key in _KEPT} | described
    if schema.get("format") == "seconds":  # the bounds apply to numbers, and the pattern to strings
        kept |= {"type": ["number", "string"], "pattern": f"^{DURATION_PATTERN}$"}
    if "items" in schema:
        kept["items"] = _converted(schema["items"], levels, path)
    if isinstance(schema.get("additionalProperties"), dict):
        kept["additionalProperties"] = _converted(schema["additionalProperties"], levels, path)
    if path == ("captures",):
        kept["additionalProperties"]["anyOf"] = [{"required": list(keys)} for keys, _ in KEYS_BY_KIND.values()]
    return kept


def schema() -> str:
    """Returns the text of values.schema.json with definitions generated from the current settings."""
    written = json.loads(SCHEMA.read_text()) | {"definitions": definitions()}
    return json.dumps(written, indent=2, ensure_ascii=False) + "\n"
