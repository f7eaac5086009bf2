"""Reads the JSON Schemas in `endpoints.topics`.

Loading the configuration does not read them, so that a mistake in a schema cannot stop deliveries.
"""

import json
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from relay.config import yaml_file
from relay.config.endpoints import schema_validation
from relay.config.endpoints.section import TopicEntry
from relay.config.environment import is_within_depth
from relay.config.errors import KeyProblem
from relay.errors import ConfigError
from relay.rules.schemas.bundle import TopicSchema, bundle

# Validators recurse several times per level, and must stay below Python's recursion limit.
_MAX_DEPTH = 50
_TOO_DEEP = f"has more than {_MAX_DEPTH} levels; move nested objects to $defs"
_EXPECTED = "expected a JSON Schema, such as {type: object, properties: {...}}"


def load_schemas(
    topics: Mapping[str, TopicEntry], *, validate: bool = True
) -> tuple[dict[str, TopicSchema], list[KeyProblem]]:
    """Returns the usable schemas by topic, and a problem for each unusable one.

    Keywords are validated only if `validate` is true and `jsonschema` is installed.
    """
    schemas, problems, names = {}, [], set[str]()
    for topic in sorted(topics):
        if (setting := topics[topic].schema) is None:
            continue
        file, path = setting.get("file"), ("endpoints", "topics", topic, "schema")
        try:
            schema = bundle(topic, _copy_as_json(_read_file(Path(file)) if file else setting), names)
            if validate and schema_validation.is_available():
                schema_validation.validate_schema(schema)
            schemas[topic] = schema
        except ConfigError as error:  # its message already names the file
            problems += [KeyProblem(path, line) for line in str(error).splitlines()]
        except (ValueError, RecursionError) as error:
            reason = _TOO_DEEP if isinstance(error, RecursionError) else str(error)
            problems.append(KeyProblem(path, f"{file}: {reason}" if file else reason))
    return schemas, problems


def _read_file(file: Path) -> object:
    text = yaml_file.read_text(file, too_large="remove unused definitions or whitespace")
    suffix = file.suffix.lower()
    if suffix in {".yaml", ".yml"} or not (suffix == ".json" or text.lstrip().startswith("{")):
        return yaml_file.parse_mapping(str(file), text, (), expected=_EXPECTED)[0]
    try:
        return json.loads(text, object_pairs_hook=_reject_duplicates)
    except json.JSONDecodeError as error:
        raise ConfigError(
            f"{file}:{error.lineno}: not JSON at column {error.colno} ({error.msg}); write one JSON object with "
            "straight double quotes, and without comments or trailing commas"
        ) from None


def _reject_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(result := dict(pairs)) < len(pairs):
        [(key, _)] = Counter(key for key, _ in pairs).most_common(1)
        raise ValueError(f"duplicate key {key!r}; remove one of the two")
    return result


def _copy_as_json(schema: object) -> dict[str, Any]:
    if not isinstance(schema, dict):
        raise ValueError(_EXPECTED)  # noqa: TRY004 - reported like any other mistake in the file
    if not is_within_depth(schema, _MAX_DEPTH + 1):
        raise ValueError(_TOO_DEEP)
    try:
        data = json.dumps(schema, allow_nan=False, ensure_ascii=False).encode()
    except (TypeError, ValueError):
        raise ValueError("contains a value that is not valid JSON, such as NaN or Infinity; remove it") from None
    if len(data) > yaml_file.MAX_BYTES:
        raise ValueError(f"is over {yaml_file.MAX_BYTES} bytes as JSON; use $ref for repeated parts")
    return dict(json.loads(data))
