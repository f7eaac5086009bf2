"""Assertions for the scenario that every producer example in the docs runs.

Order 42 is paid, the payment of order 13 fails at COMMIT, and three orders are created in one batch.
"""

import psycopg
from psycopg.rows import TupleRow

TRACEPARENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
COMMIT_ERROR = "order 13 is refused at COMMIT"
CREATED = [1001, 1002, 1003]
JOBS = b"SELECT destination, topic, entity_key, payload::text, traceparent FROM outbox.job ORDER BY id"


def jobs(owner: str) -> list[TupleRow]:
    """Returns all jobs, ordered by id."""
    with psycopg.connect(owner) as connection:
        return connection.execute(JOBS).fetchall()


def tenants(owner: str) -> list[str | None]:
    """Returns the tenant of each job, ordered by job id."""
    with psycopg.connect(owner) as connection:
        return [tenant for (tenant,) in connection.execute("SELECT tenant FROM outbox.job ORDER BY id")]


def assert_paid(owner: str, *, compact: bool = False) -> None:
    """Asserts that order 42 is paid and has one job per subscriber, and order 13 has no job."""
    assert jobs(owner) == _paid(compact=compact)
    with psycopg.connect(owner) as connection:
        orders = connection.execute("SELECT id, status FROM shop.orders ORDER BY id").fetchall()
    assert orders == [(13, "new"), (42, "paid")]


def assert_created(owner: str, *, compact: bool = False) -> None:
    """Asserts that the jobs of the paid order are followed by the jobs of the batch of new orders, in order."""
    created = [
        (destination, "order.created", f"orders:{order}", _payload(f'{{"order_id": {order}}}', compact=compact), None)
        for order in CREATED
        for destination in ("billing", "search")
    ]
    assert jobs(owner) == _paid(compact=compact) + created
    with psycopg.connect(owner) as connection:
        query = b"SELECT id, status FROM shop.orders WHERE id > 42 ORDER BY id"
        assert connection.execute(query).fetchall() == [(order, "new") for order in CREATED]


def _paid(*, compact: bool) -> list[TupleRow]:
    payload = _payload('{"order_id": 42, "total": "19.99"}', compact=compact)
    return [(name, "order.paid", "orders:42", payload, TRACEPARENT) for name in ("billing", "search")]


def _payload(text: str, *, compact: bool) -> str:
    return text.replace(" ", "") if compact else text
