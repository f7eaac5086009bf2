"""Validates the payloads of a test's jobs against the JSON Schemas in `outbox_endpoints`."""

import json
from collections.abc import Iterable, Mapping

from pydantic import ValidationError

from relay.config.endpoints import schema_validation
from relay.config.endpoints.schemas import load_schemas
from relay.config.endpoints.section import EndpointsSection
from relay.config.errors import ConfigOrigin, validation_problems
from relay.errors import RelayError
from relay.rules.schemas.bundle import TopicSchema
from relay.testing.endpoints import Endpoints
from relay.text.escaping import printable


def load_test_schemas(endpoints: Endpoints) -> dict[str, TopicSchema]:
    """Returns the schemas by topic. Raises RelayError if there are none, or if they cannot be used for validation."""
    if not schema_validation.is_available():
        raise RelayError(schema_validation.INSTALL_HINT)
    topics = endpoints.get("topics") if isinstance(endpoints, Mapping) else None
    entries = topics if isinstance(topics, Mapping) else {}
    origin = ConfigOrigin("outbox_endpoints")
    try:
        section = EndpointsSection.model_validate({"topics": entries})
    except ValidationError as error:
        raise origin.error(validation_problems(error, EndpointsSection)) from None
    schemas, problems = load_schemas(section.topics)
    if problems:
        raise origin.error(problems)
    if not schemas:
        raise RelayError('no topic has a schema: return {"topics": {TOPIC: {"schema": ...}}} from outbox_endpoints')
    return schemas


def find_mismatches(schemas: Mapping[str, TopicSchema], jobs: Iterable[tuple[int, str, bytes]]) -> list[str]:
    """Returns a message for each job, given as (id, topic, body), that does not match its topic's schema."""
    messages = []
    for job_id, topic, body in jobs:
        try:
            mismatch = schema_validation.find_mismatch(schemas[topic], json.loads(body))
            problem = mismatch and f"does not match its schema at {mismatch}"
        except schema_validation.CannotValidateError as error:
            problem = f"cannot be checked: {error}"
        except ValueError:
            problem = "has a body that is not JSON"
        if problem:
            messages.append(printable(f"job {job_id} ({topic}) {problem}"))
    return messages
