"""The forms for all databases end a pause only if the user has seen its reason."""

from collections.abc import AsyncIterator

import httpx
import pytest

from tests.support.databases import connected
from tests.support.queries import column
from tests.support.web.dashboard import TOKENS, log_in, multidb_site
from tests.support.web.forms import form_fields

ALL, SOUTH = "/admin/all/destinations/billing", "/admin/databases/south/destinations/billing"
REASON = "SELECT split_part(paused_why, ' (', 1) FROM outbox.destination WHERE name = 'billing'"


@pytest.fixture
async def admin(seeded_dsns: dict[str, str]) -> AsyncIterator[httpx.AsyncClient]:
    async with multidb_site(seeded_dsns) as site, site.browser() as browser:
        await log_in(browser, TOKENS["admin"])
        yield browser


async def submit(admin: httpx.AsyncClient, page: httpx.Response | str, **typed: str) -> httpx.Response:
    page = await admin.get(page) if isinstance(page, str) else page
    return await admin.post(page.url, data=form_fields(page) | typed)


async def reasons(dsns: dict[str, str]) -> list[str | None]:
    async with connected(dsns["north"]) as north, connected(dsns["south"]) as south:
        return [*await column(north, REASON), *await column(south, REASON)]


async def test_longer_pause_is_replaced_only_after_confirming_its_reason(admin, seeded_dsns):
    await submit(admin, f"{SOUTH}/pause", why="<corrupt>")
    result = await submit(admin, f"{ALL}/pause", why="deploy", **{"for": "1h"})
    assert "Still paused: <strong>&lt;corrupt&gt;</strong>" in result.text
    assert await reasons(seeded_dsns) == ["deploy", "<corrupt>"]
    await submit(admin, result)
    assert await reasons(seeded_dsns) == ["deploy", "deploy"]


@pytest.mark.parametrize(("path", "expected"), [(SOUTH, [None, "corrupt"]), (ALL, ["corrupt", "corrupt"])])
async def test_stale_resume_form_ends_a_newer_pause_only_after_confirmation(admin, seeded_dsns, path, expected):
    await submit(admin, f"{ALL}/pause", why="deploy")
    stale = await admin.get(f"{ALL}/resume")
    assert "<strong>deploy</strong>" in stale.text
    await submit(admin, f"{path}/pause", why="corrupt")
    result = await submit(admin, stale)
    assert await reasons(seeded_dsns) == expected
    await submit(admin, result)
    assert await reasons(seeded_dsns) == [None, None]


async def test_stale_confirmation_changes_no_pause(admin, seeded_dsns):
    await submit(admin, f"{ALL}/pause", why="deploy")
    await submit(admin, f"{SOUTH}/pause", why="test")
    stale = await submit(admin, f"{ALL}/resume")
    await submit(admin, f"{ALL}/pause", why="next deploy")
    await submit(admin, f"{SOUTH}/pause", why="corrupt")
    assert "Still paused: <strong>corrupt</strong>" in (await submit(admin, stale)).text
    assert await reasons(seeded_dsns) == ["next deploy", "corrupt"]
