"""How commands report a TRUNCATE of a captured table, and how `relay capture dismiss` clears the report."""

import json
import re
import shlex

import pytest

from tests.integration.cli.captures import OWNER, RESET, fill
from tests.integration.cli.running import Relay
from tests.support.schema.captured import Shop, shop, shop_dsn

__all__ = ["shop", "shop_dsn"]  # fixtures

PUT, DELETE = ({"method": each, "path": "/{entity_id}"} for each in ("PUT", "DELETE"))
MIRROR = {"requests": {"orders.*": PUT, "orders.deleted": DELETE}}


@pytest.fixture
def with_search(run_relay: Relay, shop: Shop, tmp_path):
    """Truncates the captured table. Returns a function that configures `search` and returns a `relay` runner."""
    shop.admin.execute(f"{RESET}; DELETE FROM outbox.destination WHERE name = 'billing'")  # noqa: S608
    fill(shop, 1)
    shop.writer.execute("TRUNCATE orders")

    def configure(settings: dict) -> Relay:
        search = {"url": "https://localhost/docs", "signed": False, "topics": ["*"], **settings}
        file = tmp_path / "mirror.yaml"
        file.write_text(json.dumps({"destinations": {"search": search}}))
        return lambda *words: run_relay(*words, RELAY_DATABASE_DSN=shop.dsn, RELAY_CONFIG=str(file))

    return configure


async def findings(run: Relay) -> list[dict]:
    return [each for each in (await run("status", "--json")).json["findings"] if each["code"].startswith("capture")]


@pytest.mark.parametrize(
    ("settings", "is_mirror"),
    [
        (MIRROR, True),
        ({"requests": {"*": {**PUT, "when": {"path": "$.op", "eq": "created"}, "otherwise": DELETE}}}, True),
        ({"requests": {"*": DELETE}}, True),
        ({}, False),
        ({"requests": {"orders.*": DELETE, "orders.deleted": PUT}}, False),
        ({"requests": {"users.deleted": DELETE}}, False),
        ({"topics": ["users.*"], "requests": {"*": DELETE}}, False),
    ],
)
async def test_truncate_is_reported_as_a_problem_only_if_a_subscriber_sends_delete_requests(
    with_search, settings, is_mirror
):
    found = [(each["code"], each["level"], each["subject"]) for each in await findings(with_search(settings))]
    assert found == [("capture_truncated", "warning", "app.orders")] * is_mirror


@pytest.mark.parametrize(("settings", "level"), [(MIRROR, "warning"), ({}, "ok")])
async def test_check_command_warns_about_a_truncate_only_if_a_destination_mirrors_the_table(
    with_search, settings, level
):
    checked = await with_search(settings)("check", "--json")
    assert (checked.code, [each["level"] for each in checked.lines if each["subject"] == "captures"]) == (0, [level])


async def test_capture_list_shows_a_truncate_until_it_is_dismissed(with_search):
    run = with_search({})
    listed = await run("capture")
    assert (listed.code, listed.out.split()[-1]) == (0, "truncated")
    assert "`relay capture dismiss app.orders`" in listed.err
    assert "dismissed the TRUNCATE at" in (await run("capture", "dismiss", "orders", *OWNER)).out
    assert (await run("capture")).out.split()[-1] == "ok"
    again = await run("capture", "dismiss", "orders", *OWNER)
    assert (again.code, again.out, again.err) == (0, "app.orders: nothing to dismiss\n", "")


async def test_snapshot_after_a_truncate_suggests_capture_dismiss(with_search):
    result = await with_search(MIRROR)("capture", "snapshot", "orders", *OWNER)
    assert "run `relay capture dismiss app.orders` after the snapshot" in result.err


async def test_dismiss_warns_if_the_table_was_truncated_again_after_the_snapshot(with_search, shop: Shop):
    run = with_search(MIRROR)
    await run("capture", "snapshot", "orders", *OWNER)
    shop.writer.execute("TRUNCATE orders")
    assert "no complete snapshot" in (await run("capture", "dismiss", "orders", *OWNER)).err


async def test_suggested_fix_for_a_truncate_sends_every_row_despite_an_unfinished_snapshot(with_search, shop: Shop):
    run = with_search(MIRROR)
    shop.owner.execute("""
        INSERT INTO orders VALUES (1), (2);
        SELECT outbox.snapshot_lock('orders', 'search', true); SELECT outbox.snapshot_step('orders', 'search', 1)""")
    shop.events()
    [finding] = await findings(run)
    for command in re.findall(r"`relay ([^`]+)`", finding["remedy"]):
        assert await findings(run)
        result = await run(*shlex.split(command), *OWNER)
    assert [(each.destination, each.entity_key) for each in shop.events()] == [("search", f"orders:{n}") for n in "12"]
    assert (result.err, await findings(run)) == ("", [])


async def test_suggested_fix_for_a_truncate_omits_the_snapshot_if_only_deletes_are_sent(with_search):
    [finding] = await findings(with_search({"topics": ["orders.deleted"], "requests": {"*": DELETE}}))
    assert re.findall(r"`relay ([^`]+)`", finding["remedy"]) == ["capture dismiss app.orders"]
