"""Auto-refreshing dashboard pages while their database is asleep."""

from collections.abc import AsyncIterator

import pytest
from playwright.async_api import expect

from tests.support.samples import ASLEEP, AWAKE
from tests.support.web.chromium import OpenWindow
from tests.support.web.dashboard import ServedDashboard, multidb_site
from tests.support.web.fake_sleep import FakeSleepSource
from tests.support.web.seed import Seeded


@pytest.fixture
def sleep_source() -> FakeSleepSource:
    """The fake sleep state of a single database, which starts out awake."""
    return FakeSleepSource({"": AWAKE})


@pytest.fixture
async def dashboard(database: str, seeded: Seeded, sleep_source: FakeSleepSource) -> AsyncIterator[ServedDashboard]:
    """A running dashboard that takes the database's sleep state from the `sleep_source` fixture."""
    assert seeded
    async with multidb_site({"": database}, sleep_view=sleep_source.sleep_view()) as found:
        yield found


@pytest.mark.parametrize(("path", "content"), [("/admin/", "#live"), ("/admin/attempts", "#attempts")])
async def test_page_keeps_its_content_and_shows_a_notice_while_the_database_is_asleep(
    window: OpenWindow, sleep_source: FakeSleepSource, path: str, content: str
) -> None:
    async with window() as page:
        await page.clock.install()
        await page.goto(path)
        await page.get_by_label("Refresh every").check()
        sleep_source.states[""] = ASLEEP
        await page.clock.run_for(11_000 if content == "#live" else 2_000)
        await expect(page.locator("#asleep")).to_contain_text("next check in 3 min")
        await expect(page.locator(content)).to_contain_text("billing")
        sleep_source.states[""] = AWAKE
        await page.clock.run_for(10_000 if content == "#live" else 2_000)
        await expect(page.locator("#asleep")).to_have_count(0)
