"""Generates webhook payloads that compress like real ones. Repeated bytes would overstate the effect of compression."""

import json
import random
import uuid

_WORDS = (
    "adjustable", "bamboo", "blanket", "ceramic", "charger", "compact", "cotton", "desk", "folding", "glass", "jacket",
    "lantern", "leather", "linen", "mug", "notebook", "outdoor", "pillow", "recycled", "shelf", "walnut", "wireless",
)  # fmt: skip


def order_json(rng: random.Random, size: int) -> str:
    """Returns an order event of about `size` bytes. Keys repeat in each line item, while ids and amounts are random."""
    lines: list[dict[str, object]] = []
    order = {
        "id": _uuid(rng),
        "type": "order.paid",
        "created_at": _timestamp(rng),
        "customer": {"id": _uuid(rng), "email": f"{rng.choice(_WORDS)}{rng.randrange(10**6)}@example.com"},
        "shipping_address": {"street": f"{rng.randrange(1, 999)} {_phrase(rng, 2)}", "zip": str(rng.randrange(10**5))},
        "subtotal": _money(rng),
        "total": _money(rng),
        "note": _phrase(rng, 12),
        "line_items": lines,
    }
    missing = size - len(json.dumps(order))
    while (length := len(json.dumps(line := _line_item(rng))) + len(", ")) < 2 * missing:
        lines.append(line)
        missing -= length
    return json.dumps(order)


def _line_item(rng: random.Random) -> dict[str, object]:
    product = rng.randrange(10**8)
    return {
        "id": _uuid(rng),
        "product_id": product,
        "product_url": f"https://shop.example.com/api/v2/products/{product}",
        "title": _phrase(rng, 3),
        "quantity": rng.randrange(1, 10),
        "unit_price": _money(rng),
        "discount": _money(rng) if rng.randrange(4) == 0 else None,
        "taxable": True,
        "fulfillment_status": rng.choice(("pending", "packed", "shipped")),
        "updated_at": _timestamp(rng),
    }


def _uuid(rng: random.Random) -> str:
    return str(uuid.UUID(int=rng.getrandbits(128), version=4))


def _timestamp(rng: random.Random) -> str:
    return f"2026-03-{rng.randrange(1, 29):02}T{rng.randrange(24):02}:{rng.randrange(60):02}:{rng.randrange(60):02}Z"


def _money(rng: random.Random) -> dict[str, object]:
    return {"amount": rng.randrange(100, 50_000), "currency": "USD"}


def _phrase(rng: random.Random, words: int) -> str:
    return " ".join(rng.choices(_WORDS, k=words))
