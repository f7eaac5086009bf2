"""A sample job, and a destination with configurable request signatures."""

from relay.model.delivery import Job
from relay.model.destination import Destination
from tests.support.config_loading import Load

SECRET = "8f742231b10e8888abcd99yyyzzz85a5"
JOB = Job(
    id=7, destination="shop", topic="order.paid", entity_key=None, idempotency_key="k{timestamp}{body}",
    content_type="application/json", body='{"id": "Grüße {timestamp}"}'.encode(), headers={}, attempts=1, claims=1,
)  # fmt: skip


def signing_destination(loaded: Load, *signatures: str, more: str = "") -> Destination:
    """Returns a destination with the given YAML `signatures` entries, in which `{env: K}` resolves to `SECRET`."""
    text = f"destinations: {{shop: {{url: 'https://shop.example', signatures: [{', '.join(signatures)}]{more}}}}}"
    [destination] = loaded(text, K=SECRET).resolved_destinations()
    return destination
