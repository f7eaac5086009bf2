"""A job, and a destination that signs it in the ways that a test names."""

from relay.model.delivery import Job
from relay.model.destination import Destination
from tests.support.config_loading import Load

SECRET = "8f742231b10e8888abcd99yyyzzz85a5"
JOB = Job(
    id=7, destination="shop", topic="order.paid", entity_key=None, idempotency_key="k{timestamp}{body}",
    content_type="application/json", body='{"id": "Grüße {timestamp}"}'.encode(), headers={}, attempts=1, claims=1,
)  # fmt: skip


def signing_destination(loaded: Load, *signatures: str, more: str = "") -> Destination:
    """A destination with these signatures; `{env: K}` is SECRET."""
    text = f"destinations: {{shop: {{url: 'https://shop.example', signatures: [{', '.join(signatures)}]{more}}}}}"
    [destination] = loaded(text, K=SECRET).resolved_destinations()
    return destination
