"""Sample endpoint exports from the Svix, Outpost and Convoy APIs, and helpers that run the documented import."""

from collections.abc import Mapping, Sequence

from psycopg.types.json import Jsonb

from tests.support.markdown import snippet
from tests.support.queries import Connection

PAGE = "docs/produce/moving-endpoints.md"
URL = "https://acme.example/hooks"
SECRET = "whsec_" + "T0xE" * 8
TIME = "2025-01-01T00:00:00Z"

ApiResponse = Mapping[str, object]


def convoy_filter(event_type: str = "order.paid", **fields: object) -> ApiResponse:
    return {"event_type": event_type, "enabled_at": TIME, "headers": {}, "body": {}, "query": None, "path": {}} | fields


def subscribed(*filters: ApiResponse, **fields: object) -> ApiResponse:
    """Returns the `subscriptions` field of a Convoy response, with one subscription."""
    subscription = {"function": None, "source_metadata": None, "filters": filters or [convoy_filter()]}
    return {"subscriptions": [subscription | fields]}


# For each product, a basic endpoint that subscribes to order.paid and uses no other feature.
PLAIN: dict[str, ApiResponse] = {
    "svix": {
        "url": URL,
        "disabled": False,
        "eventTypes": ["order.paid"],
        "channels": None,
        "throttleRate": None,
        "secret": {"key": SECRET},
        "headers": {"headers": {}, "sensitive": []},
    },
    "outpost": {
        "type": "webhook",
        "topics": ["order.paid"],
        "config": {"url": URL},
        "credentials": {"secret": SECRET},
        "disabled_at": None,
    },
    "convoy": {
        "url": URL,
        "status": "active",
        "secrets": [{"value": SECRET, "expires_at": None}],
        "authentication": None,
        "rate_limit": 0,
        "content_type": "application/json",
        **subscribed(),
    },
}


async def run(connection: Connection, block: str) -> None:
    await connection.execute(snippet(PAGE, block).encode())


async def export(connection: Connection, sender: str, changes: Sequence[ApiResponse]) -> None:
    """Fills the `exported` table with one endpoint per entry of `changes`, which overrides fields of `PLAIN`.

    The endpoints belong to the tenants t00, t01 and so on.
    """
    await connection.execute("DROP SCHEMA IF EXISTS endpoint_import CASCADE")
    await run(connection, "tables")
    for number, change in enumerate(changes):
        exported = {"uid" if sender == "convoy" else "id": f"old-{number}", **PLAIN[sender], **change}
        await connection.execute("INSERT INTO answers VALUES (%s, %s)", [f"t{number:02}", Jsonb(exported)])
    await run(connection, f"from {sender}")


async def report(connection: Connection) -> list[tuple[str, str]]:
    """Returns each endpoint's import result and the features that were not imported."""
    return [(row[-2], row[-1]) for row in await (await connection.execute(snippet(PAGE, "report").encode())).fetchall()]
