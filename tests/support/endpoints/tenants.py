"""Helpers that manage endpoints and insert jobs through SQL, as an application would."""

import json

from tests.support.queries import Connection, until, value

SECRET = "whsec_" + "ZW5k" * 8


async def add(connection: Connection, tenant: str, url: str, topics: str = "{*}", on_dead: str | None = None) -> str:
    """Adds an endpoint with the signing secret `SECRET`, and returns its name."""
    query = "SELECT outbox.add_endpoint(%s, %s, %s::text[], secret => %s, on_dead => %s)"
    return await value(connection, query, tenant, url, topics, SECRET, on_dead)


async def insert(
    connection: Connection, tenant: str | None, number: int = 0, entity: str | None = None, topic: str = "order.paid"
) -> int:
    """Inserts a job whose payload contains `number`, and returns its id."""
    query = "INSERT INTO outbox.job (tenant, topic, entity_key, payload) VALUES (%s, %s, %s, %s) RETURNING id"
    return await value(connection, query, tenant, topic, entity, json.dumps({"n": number}))


async def set_state(connection: Connection, tenant: str, name: str, state: str) -> None:
    await connection.execute("SELECT outbox.change_endpoint(%s, %s, state => %s)", [tenant, name, state])


async def wait_for_status(connection: Connection, job: int, status: str, reason: str | None = None) -> None:
    """Waits until a job has the given status and discard reason."""
    query = "SELECT status = %s AND discard_reason IS NOT DISTINCT FROM %s FROM outbox.job WHERE id = %s"
    await until(connection, query, status, reason, job)


def numbers(arrivals) -> list[int]:
    return [json.loads(each.body)["n"] for each in arrivals]
