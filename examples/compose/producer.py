"""Example application for docker-compose.yml. Every second, it inserts an order and its job in one transaction."""

import itertools
import os
import time

import psycopg
from opentelemetry.propagate import inject
from spans import tracer_of

CUSTOMERS = ("acme", "globex")
ENDPOINT = """
SELECT outbox.add_endpoint(%(tenant)s, 'http://receiver:8000/' || %(tenant)s, idempotency_key => 'first')
"""
ORDER = """
INSERT INTO orders (status) VALUES ('paid') RETURNING id
"""
JOB = """
INSERT INTO outbox.job (tenant, topic, entity_key, payload, traceparent)
VALUES (%(tenant)s, 'order.paid', 'orders:' || %(id)s::text, json_build_object('order_id', %(id)s::bigint),
        %(traceparent)s)
"""

tracer = tracer_of("shop")
with psycopg.connect(os.environ["RELAY_DATABASE_DSN"], autocommit=True) as shop:
    shop.execute("CREATE TABLE IF NOT EXISTS orders (id bigint GENERATED ALWAYS AS IDENTITY, status text)")
    for customer in CUSTOMERS:
        shop.execute(ENDPOINT, {"tenant": customer})
    for customer in itertools.cycle(CUSTOMERS):
        with tracer.start_as_current_span("pay order"), shop.transaction():
            context: dict[str, str] = {}
            inject(context)
            [(order,)] = shop.execute(ORDER).fetchall()
            shop.execute(JOB, {"tenant": customer, "id": order, "traceparent": context.get("traceparent")})
        time.sleep(1)
