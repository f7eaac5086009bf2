"""Drives the dashboard and the portal in the system's Chromium browser."""

import contextlib
import os
from collections.abc import AsyncIterator, Callable
from typing import Any

from playwright.async_api import Browser, BrowserType, Page

from tests.support import external_tools
from tests.support.web.dashboard import TOKENS

# In CI, Chromium runs as root and without a GPU. It must connect only to the dashboard.
FLAGS = [
    "--no-sandbox",
    "--disable-gpu",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
]
OpenWindow = Callable[..., contextlib.AbstractAsyncContextManager[Page]]


@contextlib.asynccontextmanager
async def launch_chromium(kind: BrowserType, **options: Any) -> AsyncIterator[Browser]:
    """Launches the system's Chromium. `options` are passed on to Playwright."""
    path = os.environ.get("CHROMIUM") or external_tools.require("chromium")
    async with await kind.launch(executable_path=path, args=FLAGS, **options) as browser:
        yield browser


async def log_in(page: Page, token: str, name: str = "Ada") -> None:
    """Logs in through the form."""
    await page.goto("/admin/")
    await page.get_by_label("Token").fill(token)
    await page.get_by_label("Your name").fill(name)
    await page.get_by_role("button", name="Log in").click()
    await page.get_by_role("heading", name="Overview").wait_for()


@contextlib.asynccontextmanager
async def dashboard_window(
    chromium: Browser,
    origin: str,
    *,
    role: str | None = "admin",
    phone: bool = False,
    dark: bool = False,
    expected: str = "\0",
) -> AsyncIterator[Page]:
    """Opens a browser window, logged in with the token of `role`, or logged out if `role` is None.

    Any console error or warning that does not contain `expected` raises AssertionError when the block ends.
    """
    context = await chromium.new_context(
        base_url=origin,
        viewport={"width": 375, "height": 700} if phone else {"width": 1280, "height": 800},
        is_mobile=phone,
        has_touch=phone,
        color_scheme="dark" if dark else "light",
        reduced_motion="reduce",
    )
    page = await context.new_page()
    faults: list[str] = []
    page.on("console", lambda said: faults.append(said.text) if said.type in {"error", "warning"} else None)
    page.on("pageerror", lambda error: faults.append(str(error)))
    if role is not None:
        await log_in(page, TOKENS["admin" if role == "admin" else "viewer"])
    yield page
    await context.close()
    assert [fault for fault in faults if expected not in fault] == []


@contextlib.asynccontextmanager
async def portal_window(chromium: Browser, **options: Any) -> AsyncIterator[Page]:
    """Opens a browser window. A script error or a Content-Security-Policy violation fails the test."""
    async with await chromium.new_context(
        viewport={"width": 1280, "height": 800},
        reduced_motion="reduce",
        **options,
    ) as context:
        page, faults = await context.new_page(), []
        page.on("console", lambda said: faults.append(said.text) if said.type == "error" else None)
        page.on("pageerror", lambda error: faults.append(str(error)))
        yield page
    assert [fault for fault in faults if "the server responded with a status of 4" not in fault] == []


async def enter_portal(page: Page, link: str) -> str:
    """Opens a portal link as if it were pasted into the address bar. Returns the session's URL."""
    await page.goto(link)
    await page.get_by_role("button", name="Continue").click()
    await page.get_by_role("heading", name="Endpoints", exact=True).wait_for()
    await page.wait_for_load_state()
    return page.url.removesuffix("/")
