"""The topic catalog of the tenants demo, which the portal's Topics page shows."""

from relay.demo.endpoints.report import CATALOG

_SCHEMA = {
    "type": "object",
    "required": ["order_id", "status"],
    "properties": {
        "order_id": {"type": "integer", "description": "The order's number."},
        "status": {
            "type": "string",
            "enum": [name.removeprefix("order.") for name in CATALOG],
            "description": "The order's status after this event.",
        },
    },
}


def payload(topic: str, order: int) -> dict[str, object]:
    """Returns the payload of an event."""
    return {"order_id": order, "status": topic.removeprefix("order.")}


TOPICS = {
    name: {
        "description": f"An order was {name.removeprefix('order.')}.",
        "example": payload(name, 42),
        "schema": _SCHEMA,
    }
    for name in CATALOG
}
