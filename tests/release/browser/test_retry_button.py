"""The retry button on a job's page, with a real replica."""

from playwright.async_api import expect

from tests.support.installation import NO_EARLY_TRIES
from tests.support.ports import free_port
from tests.support.queries import until
from tests.support.receiver import accept, status
from tests.support.web.chromium import dashboard_window
from tests.support.web.dashboard import TOKENS


async def test_retry_button_of_a_due_job_ends_the_wait_for_its_destination(
    chromium, installation, connection, receiver
):
    port = free_port()
    installation.environment["ADMIN"] = TOKENS["admin"]
    installation.configure(
        {"billing": {"url": receiver.url(), "retry": NO_EARLY_TRIES}},
        web={"port": port, "admin_token": {"env": "ADMIN"}},
    )
    assert (await installation.command("sync")).code == 0
    receiver.responder = status(503, Retry_After="3600")
    await connection.execute("INSERT INTO outbox.job (destination, topic, payload) VALUES ('billing', 'a', '{}')")
    await installation.start()
    await until(connection, "SELECT EXISTS (SELECT FROM outbox.replica WHERE state -> 'billing' ? 'breaker')")
    await until(connection, "SELECT status = 'pending' FROM outbox.job")
    await connection.execute("UPDATE outbox.job SET run_at = now(), planned_at = NULL")
    receiver.responder = accept

    async with dashboard_window(chromium, f"http://127.0.0.1:{port}") as page:
        await page.goto("/admin/jobs/1")
        await expect(page.locator(".lead")).to_contain_text("the receiver sent Retry-After")
        await page.get_by_role("link", name="Retry billing now").click()
        assert len(receiver.arrivals) == 1
        await page.get_by_role("button", name="Retry billing now").click()
        await until(connection, "SELECT status = 'done' FROM outbox.job")
