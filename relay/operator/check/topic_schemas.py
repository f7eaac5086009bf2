"""The part of `relay check` that validates each topic's JSON Schema and example."""

from relay.config import Settings
from relay.config.endpoints import schema_validation
from relay.config.endpoints.schemas import load_schemas
from relay.config.errors import KeyProblem
from relay.operator.check_result import CheckResult
from relay.text.counts import pluralize

_SUBJECT = "topic schemas"


def check_topic_schemas(settings: Settings) -> list[CheckResult]:
    """Returns a result for each invalid schema or example, or else a summary. Returns nothing without schemas."""
    topics, describe = settings.endpoints.topics, settings.origin.format_problem
    schemas, problems = load_schemas(topics)
    results = [CheckResult(_SUBJECT, "fault", describe(problem)) for problem in problems]
    if schemas and not schema_validation.is_available():
        return [*results, CheckResult(_SUBJECT, "warning", f"not checked, because {schema_validation.INSTALL_HINT}")]
    examples = {name: topics[name].example for name in schemas if topics[name].example is not None}
    for name, example in examples.items():
        path = ("endpoints", "topics", name, "example")
        try:
            if mismatch := schema_validation.find_mismatch(schemas[name], example):
                text = f"does not match the schema at {mismatch}; correct the example or the schema"
                results.append(CheckResult(_SUBJECT, "fault", describe(KeyProblem(path, text))))
        except schema_validation.CannotValidateError as error:
            results.append(CheckResult(_SUBJECT, "warning", describe(KeyProblem(path, f"not checked: {error}"))))
    summary = f"validated {pluralize(len(schemas), 'schema')} and {pluralize(len(examples), 'example')}"
    return results if results or not schemas else [CheckResult(_SUBJECT, "ok", summary)]
