"""Portal forms after Back, Reload or a double click, with the browser's back/forward cache enabled."""

import asyncio
import contextlib

import pytest
from playwright.async_api import expect

from relay.operator.endpoints import secret_rotation, viewing
from tests.support.endpoints.rows import DEAD, DONE, URL, create_endpoint, job
from tests.support.ports import free_port
from tests.support.queries import rows
from tests.support.web.chromium import enter_portal, launch_chromium, portal_window
from tests.support.web.portal import site

TYPO, CORRECT = "http://127.0.0.1:9/hooks/typo", "http://127.0.0.1:9/hooks/orders"
NOTE_RESTORING = "addEventListener('pageshow', (event) => event.persisted && (sessionStorage.restored = 'yes'))"
# Playwright cannot act on a page while it navigates, so the page presses the button again by itself.
PRESS_TWICE = """(button, stops) => {
  let count = 0;
  navigation.addEventListener("navigate", ({ formData }) => {
    if (!formData) return;
    sessionStorage.submissions = ++count;
    if (count === 1) setTimeout(() => {
      if (stops) stop();
      setTimeout(() => (button.click(), console.info("pressed twice")));
    });
  });
  setTimeout(() => button.click());
}"""


@pytest.fixture(scope="module")
async def caching(chromium):
    """Chromium with the back/forward cache enabled, as it is for real users. Playwright disables it by default."""
    async with launch_chromium(chromium.browser_type, ignore_default_args=["--disable-back-forward-cache"]) as browser:
        yield browser


@contextlib.asynccontextmanager
async def opened(browser, scope, path):
    port = free_port()
    async with site(scope, port=port, url=f"http://127.0.0.1:{port}") as portal, portal_window(browser) as page:
        await page.add_init_script(NOTE_RESTORING)
        home = await enter_portal(page, (await portal.sessions.create_link("acme")).url)
        await page.goto(home + path)
        yield page


async def press(page, name, outcome, role="status"):
    await page.get_by_role("button", name=name, exact=True).click()
    await expect(page.get_by_role(role)).to_contain_text(outcome)
    await page.wait_for_load_state()


async def urls(scope):
    return [each.url for each in await viewing.list_endpoints(scope, with_url=True)]


@pytest.mark.parametrize(
    ("choice", "outcome", "saved"),
    [("Correct that endpoint", "were saved", [CORRECT]), ("Add another endpoint", "was added", [TYPO, CORRECT])],
)
async def test_form_resubmitted_with_a_new_url_offers_to_correct_the_endpoint_or_add_another(
    caching, acme, choice, outcome, saved
):
    async with opened(caching, acme, "/endpoints/new") as page:
        await page.get_by_label("URL").fill(TYPO)
        await press(page, "Add endpoint", "was added")
        await page.go_back(wait_until="commit")
        await page.get_by_label("URL").fill(CORRECT)
        assert await page.evaluate("sessionStorage.restored") == "yes"
        await press(page, "Add endpoint", f"Nothing was saved, because this form has already added {TYPO}", "alert")
        assert await urls(acme) == [TYPO]
        await press(page, choice, outcome)
    assert await urls(acme) == saved


async def test_back_button_after_a_secret_rotation_shows_the_current_secret(caching, acme):
    name = await create_endpoint(acme)
    async with opened(caching, acme, f"/endpoints/{name}/secret") as page:
        await page.get_by_text("Rotate…").click()
        await press(page, "Rotate secret", "was rotated")
        await page.goto(page.url.replace("/secret", "/test"))
        current = await secret_rotation.rotate(acme, name)
        await page.go_back(wait_until="commit")
        await expect(page.locator("#secret")).to_have_text(current.secret)
        assert await page.evaluate("sessionStorage.restored") == "yes"


async def test_double_click_and_reload_send_only_one_test_event(caching, acme, receiver):
    async with opened(caching, acme, f"/endpoints/{await create_endpoint(acme, receiver.url())}/test") as page:
        button = page.get_by_role("button", name="Send test event")
        second_click = (
            "each => each.dispatchEvent(new MouseEvent('click', {detail: 2, bubbles: true, cancelable: true}))"
        )
        assert await button.evaluate(second_click) is False
        await press(page, "Send test event", "accepted the test event")
        await page.reload()
        await expect(page.get_by_role("group", name="Request headers")).to_contain_text(receiver.arrivals[0].key)
    assert len(receiver.arrivals) == 1


@pytest.mark.parametrize(("stops", "submissions"), [(False, "1"), (True, "2")])
async def test_form_is_not_submitted_again_until_its_request_ends(caching, acme, stops, submissions):
    pressed_twice = asyncio.Event()

    async def hold(route):
        await pressed_twice.wait()
        await route.continue_()

    async with opened(caching, acme, f"/endpoints/{await create_endpoint(acme)}") as page:
        await page.route("**/pause", hold)
        page.on("console", lambda _: pressed_twice.set())
        await page.get_by_role("button", name="Pause").evaluate(PRESS_TWICE, stops)
        await expect(page.get_by_role("button", name="Resume").first).to_be_visible()
        assert await page.evaluate("sessionStorage.submissions") == submissions


async def test_reloading_after_a_bulk_resend_does_not_repeat_the_resend(caching, acme, connection):
    name = await create_endpoint(acme)
    await job(connection, "acme", DEAD)
    async with opened(caching, acme, f"/endpoints/{name}/resend") as page:
        await press(page, "Resend failed events", "1 event will be sent again")
        later = await job(connection, "acme", DEAD)
        await page.reload()
    assert await rows(connection, "SELECT id FROM outbox.job WHERE status = 'dead'") == [(later,)]


async def test_going_back_to_a_confirmed_preview_does_not_repeat_the_resend(caching, acme, connection):
    name = await create_endpoint(acme)
    await job(connection, "acme", DONE)
    async with opened(caching, acme, f"/endpoints/{name}/resend/delivered?since=6h") as page:
        await press(page, "Resend 1 event without pausing", "1 event will be sent again")
        await connection.execute("UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now()")
        await page.go_back()
        await press(page, "Resend 1 event without pausing", "already submitted this form", "alert")
    assert await rows(connection, "SELECT status FROM outbox.job") == [("done",)]


async def test_range_edited_after_going_back_is_the_one_that_is_resent(caching, acme, connection):
    name = await create_endpoint(acme)
    await job(connection, "acme", DONE)
    async with opened(caching, acme, f"/endpoints/{name}/resend/delivered") as page:
        await page.get_by_role("button", name="Preview resend").click()
        await expect(page.get_by_role("button", name="Resend 1 event without pausing")).to_be_visible()
        await page.go_back(wait_until="commit")
        await page.get_by_label("From").fill("2020-01-01T08:00")
        await page.get_by_role("button", name="Preview resend").click()
        await press(page, "Resend 1 event without pausing", "2020-01-01 08:00:00")


async def test_form_submitted_after_session_expiry_saves_nothing_and_shows_the_input(caching, acme, connection):
    async with opened(caching, acme, "/endpoints/new") as page:
        await page.get_by_label("URL").fill(CORRECT)
        await connection.execute("UPDATE outbox.portal_session SET expires_at = now()")
        await press(page, "Add endpoint", "Nothing was saved", "alert")
        await expect(page.get_by_text(CORRECT)).to_be_visible()
    assert await urls(acme) == []


async def test_changing_the_url_to_https_requires_reentering_the_headers(caching, acme):
    name, secure = await create_endpoint(acme, headers={"X-Key": "k3y"}), URL.replace("http:", "https:")
    async with opened(caching, acme, f"/endpoints/{name}/settings") as page:
        await page.get_by_label("URL").fill(secure)
        await press(page, "Save", "Nothing was saved", "alert")
        await expect(page.get_by_label("Headers", exact=True)).to_be_focused()
        await page.keyboard.type("X-Key: k3y")
        await press(page, "Save", "were saved")
    saved = await viewing.show(acme, name, with_url=True)
    assert (saved.url, saved.header_names) == (secure, ["X-Key"])
