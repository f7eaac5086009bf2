"""Helpers that click through the portal as a customer, insert events and wait for their statuses."""

import json

from aiohttp import web

from tests.support.queries import rows
from tests.support.waiting import eventually

INSERT = "INSERT INTO outbox.job (tenant, topic, entity_key, idempotency_key, payload) VALUES ('acme', %s, %s, %s, %s)"


# `expect_navigation` would also return when the page's script replaces its history entry.
async def click_link(page, name):
    async with page.expect_event("load"):
        await page.get_by_role("link", name=name, exact=True).first.click()


async def click_button(page, name):
    async with page.expect_event("load"):
        await page.get_by_role("button", name=name, exact=True).click()


async def insert(connection, key, entity="order-1", topic="order.paid", total=100):
    await connection.execute(INSERT, (topic, entity, key, json.dumps({"total": total})))


async def wait_for_statuses(connection, **statuses):
    """Waits until each event has the expected status. The keyword names are idempotency keys."""

    async def have_them() -> bool:
        return (
            dict(await rows(connection, "SELECT idempotency_key, status FROM outbox.job")).items() >= statuses.items()
        )

    await eventually(have_them, str(statuses))


async def refuse(_):
    return web.Response(status=422, text="<b>unknown customer</b>")
