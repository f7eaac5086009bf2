"""The dashboard and the API list the captured tables."""

import pytest

from relay.web.admin.access import Role
from tests.support.samples import ASLEEP
from tests.support.schema.captured import REBUILD, Shop, shop, shop_dsn
from tests.support.schema.queries import ISSUE_QUERY
from tests.support.schema.tracker import Tracker
from tests.support.web.dashboard import TOKENS, log_in, multidb_site, site
from tests.support.web.fake_sleep import FakeSleepSource

__all__ = ["shop", "shop_dsn"]  # fixtures

CAPTURED = """
TRUNCATE outbox.destination, outbox.snapshot;
INSERT INTO outbox.destination (name, topics) VALUES ('search', '{orders.*}');
ALTER TABLE orders RENAME TO "<b>";
SELECT outbox.capture('"<b>"', 'orders', columns => '{id,status}', tenant => 'account');
INSERT INTO "<b>" (account) VALUES ('');
SELECT outbox.snapshot_lock('"<b>"', 'search', true)
"""


@pytest.mark.parametrize("name", ["", "north"])
async def test_page_and_api_show_capture_problems_without_waking_the_database(shop: Shop, name: str) -> None:
    shop.admin.execute(CAPTURED)
    known, within = FakeSleepSource({name: ASLEEP}), name and f"/databases/{name}"
    async with (
        multidb_site({name: shop.dsn}, sleep_view=known.sleep_view()) as found,
        found.browser() as viewer,
        found.api_client(TOKENS["viewer"]) as program,
    ):
        await log_in(viewer, TOKENS["viewer"])
        page = (await viewer.get(f"/admin{within}/captures")).text
        response = (await program.get(f"/admin/api/v1{within}/captures")).json()
    [capture] = response["captures"]
    assert (capture["table"], capture["subscribers"], response["faulty_jobs"]) == ('app."<b>"', ["search"], 1)
    [problem] = capture["problems"]
    assert f"--destination search{name and ' --database north'}`" in problem["sentence"]
    assert "<b>" not in page
    for shown in ("&lt;b&gt;", "capture-fault has 1 job", "0 rows for search, unfinished", "/destinations/search"):
        assert shown in page
    assert known.woken == []


OMITTED = """
SELECT outbox.capture('orders');
INSERT INTO outbox.job (topic, payload) VALUES ('orders.created', '{"omitted": true, "omitted_because": "ada\\ud83d"}')
"""


@pytest.mark.parametrize(("role", "shows"), [("viewer", False), ("admin", True)])
async def test_reason_for_an_omitted_row_is_shown_only_with_payload_access(
    shop: Shop, role: Role, *, shows: bool
) -> None:
    shop.admin.execute(OMITTED)
    async with (
        site(shop.dsn, viewer_payloads=False) as found,
        found.browser() as browser,
        found.api_client(TOKENS[role]) as program,
    ):
        await log_in(browser, TOKENS[role])
        for response in (await browser.get("/admin/captures"), await program.get("/admin/api/v1/captures")):
            assert "the row was omitted from 1 event" in response.text
            assert ("because ada" in response.text) == shows


async def test_page_shows_a_lost_capture_with_the_command_that_restores_it(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{id}')")
    shop.owner.execute(REBUILD)
    async with multidb_site({"north": shop.dsn}) as found, found.browser() as viewer:
        await log_in(viewer, TOKENS["viewer"])
        page = (await viewer.get("/admin/databases/north/captures")).text
    assert "relay capture add app.orders --topic orders --column id --database north" in page


async def test_page_and_api_show_a_query_capture_with_its_error_and_progress(shop: Shop) -> None:
    tracker = Tracker(shop)
    tracker.owner.execute('ALTER TABLE issue RENAME title TO "<b>"')
    tracker.start(query=ISSUE_QUERY.replace("i.title", 'i."<b>"'))
    async with (
        multidb_site({"": shop.dsn}) as found,
        found.browser() as viewer,
        found.api_client(TOKENS["viewer"]) as program,
    ):
        await log_in(viewer, TOKENS["viewer"])
        # The rename starts another comparison, so check the first one's progress now.
        assert "comparison: 3 documents read, 2 events queued" in (await viewer.get("/admin/captures")).text
        tracker.owner.execute('ALTER TABLE issue RENAME "<b>" TO title; UPDATE issue SET views = 1')
        tracker.refresh()
        page = (await viewer.get("/admin/captures")).text
        [query] = (await program.get("/admin/api/v1/captures")).json()["queries"]
    assert ([each["kind"] for each in query["problems"]], query["subscribers"]) == (["failing"], ["search"])
    assert "<b>" not in page
    for shown in ("i.&lt;b&gt; does not exist", "app.issue_label"):
        assert shown in page
