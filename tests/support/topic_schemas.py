"""A sample JSON Schema, and a helper that loads schemas as the relay does."""

from relay.config.endpoints.schemas import load_schemas
from relay.config.endpoints.section import TopicEntry
from relay.rules.schemas.bundle import TopicSchema

ORDER = {
    "type": "object",
    "required": ["order_id", "items"],
    "properties": {
        "order_id": {"type": "integer", "description": "The order's number."},
        "paid_at": {"type": ["string", "null"], "format": "date-time", "description": "When the payment arrived."},
        "method": {"type": "string", "enum": ["card", "transfer"]},
        "items": {"type": "array", "items": {"$ref": "#/$defs/item"}, "description": "The products in the order."},
    },
    "$defs": {
        "item": {
            "type": "object",
            "required": ["sku"],
            "properties": {
                "sku": {"type": "string", "description": "The product's stock keeping unit."},
                "count": {"type": "integer"},
                "parts": {"type": "array", "items": {"$ref": "#/$defs/item"}},
            },
        }
    },
}


def load_valid(schemas: dict[str, object]) -> dict[str, TopicSchema]:
    """Loads the `schema` settings of these topics, and asserts that all are usable."""
    loaded, problems = load_schemas({name: TopicEntry(schema=schema) for name, schema in schemas.items()})
    assert problems == []
    return loaded
