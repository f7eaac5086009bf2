"""The part of `relay check` that validates each topic's JSON Schema and example."""

from pathlib import Path
from typing import Any, Literal

from relay.config import Settings
from relay.config.endpoints import schema_validation
from relay.config.endpoints.schemas import inspect_schemas
from relay.config.errors import KeyProblem
from relay.operator.check_result import CheckResult
from relay.rules.schemas.bundle import TopicSchema, bundle
from relay.text.counts import pluralize

_SUBJECT = "topic schemas"
_NO_EXAMPLE = (
    'has a schema but no example, so its test events send the placeholder {"type": TOPIC}, which receivers that '
    "follow the schema may reject; add an example"
)


def check_topic_schemas(settings: Settings) -> list[CheckResult]:
    """Returns a result for each mistake in a schema or example, or else a summary. Returns nothing without schemas."""
    absent = absent_schema_files(settings)
    topics = {name: entry for name, entry in settings.endpoints.topics.items() if name not in absent}
    describe = settings.origin.format_problem
    report = inspect_schemas(topics)
    schemas = report.schemas
    examples = {name: topics[name].example for name in schemas if topics[name].example is not None}
    missing = [KeyProblem(("endpoints", "topics", name), _NO_EXAMPLE) for name in schemas if name not in examples]
    results = [CheckResult(_SUBJECT, "fault", describe(problem)) for problem in report.problems]
    results += [CheckResult(_SUBJECT, "warning", describe(problem)) for problem in report.warnings + missing]
    if schemas and not schema_validation.is_available():
        return [*results, CheckResult(_SUBJECT, "warning", f"not checked, because {schema_validation.INSTALL_HINT}")]
    for name, example in examples.items():
        if outcome := _check_example(schemas[name], report.documents[name], example):
            level, text = outcome
            results.append(
                CheckResult(_SUBJECT, level, describe(KeyProblem(("endpoints", "topics", name, "example"), text)))
            )
    summary = f"validated {pluralize(len(schemas), 'schema')} and {pluralize(len(examples), 'example')}"
    return results if results or not schemas else [CheckResult(_SUBJECT, "ok", summary)]


def absent_schema_files(settings: Settings) -> dict[str, str]:
    """Returns the schema files, by topic, that an offline check skips because only the deployment may have them."""
    files = {name: (entry.schema or {}).get("file") for name, entry in settings.endpoints.topics.items()}
    return {
        name: file for name, file in files.items() if settings.origin.is_offline and file and not Path(file).exists()
    }


def _check_example(
    schema: TopicSchema, document: dict[str, Any], example: object
) -> tuple[Literal["fault", "warning"], str] | None:
    try:
        mismatch = schema_validation.find_mismatch(schema, example)
    except schema_validation.CannotValidateError as error:
        return "warning", f"not checked: {error}"
    if mismatch is None:
        return None
    # JSON Schema has no discriminator, so an example that violates nothing else is still valid.
    if _matches_without_discriminators(document, example, use_modifiers=True):
        return (
            "warning",
            f"matches no variant of the discriminator, at {mismatch}; correct the example or the schema",
        )
    # Under `not` or `if`, a keyword that allows more values can make the whole schema stricter.
    if _matches_without_discriminators(document, example, use_modifiers=False):
        return (
            "warning",
            f"matches only if nullable and writeOnly are ignored, at {mismatch}; correct the example or the schema",
        )
    return "fault", f"does not match the schema at {mismatch}; correct the example or the schema"


def _matches_without_discriminators(document: dict[str, Any], example: object, *, use_modifiers: bool) -> bool:
    try:
        schema = bundle("", document, set(), use_discriminators=False, use_modifiers=use_modifiers)
        return schema_validation.find_mismatch(schema, example) is None
    except ValueError, schema_validation.CannotValidateError:
        return False
