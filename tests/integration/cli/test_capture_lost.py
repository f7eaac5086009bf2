"""How commands report a capture that has disappeared, and the changes that it missed."""

import re
import shlex

import pytest

from tests.integration.cli.captures import OWNER, SNAPSHOT, run
from tests.integration.cli.running import Relay
from tests.support.schema.captured import REBUILD, Shop, shop, shop_dsn

__all__ = ["run", "shop", "shop_dsn"]  # fixtures

CAPTURE = "SELECT outbox.capture('orders', 'sale', '{id,total}', '{status}', 'account', 'row', '{total}')"


@pytest.fixture(autouse=True)
def _rebuilt(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    shop.owner.execute(REBUILD)


async def findings(run: Relay) -> list[dict]:
    return [each for each in (await run("status", "--json")).json["findings"] if each["code"].startswith("capture")]


async def check_levels(run: Relay) -> list[str]:
    return [each["level"] for each in (await run("check", "--json")).lines if each["subject"] == "captures"]


def command(text: str, verb: str) -> list[str]:
    [printed] = re.findall(rf"`relay (capture {verb} [^`]+)`", text)
    return [*shlex.split(printed), *OWNER]


async def test_lost_capture_fails_the_check_and_is_a_critical_finding(run: Relay) -> None:
    [finding] = await findings(run)
    assert (finding["code"], finding["subject"]) == ("capture_broken", "app.orders")
    assert await check_levels(run) == ["fault"]


async def test_printed_command_restores_every_option(run: Relay, shop: Shop) -> None:
    [finding] = await findings(run)
    assert (await run(*command(finding["remedy"], "add"))).code == 0
    options = shop.owner.execute("SELECT topic, columns, changed, tenant, shape, as_text FROM outbox.captures()")
    assert options.fetchall() == [("sale", ["id", "total"], ["status"], "account", "row", ["total"])]


async def test_missed_changes_are_a_warning_until_they_are_dismissed(run: Relay, shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    [finding] = await findings(run)
    assert (finding["code"], await check_levels(run)) == ("capture_missed_changes", ["warning"])
    dismissed = await run(*command(finding["remedy"], "dismiss"))
    assert "dismissed the changes missed before" in dismissed.out
    assert "no complete snapshot" in dismissed.err
    assert (await findings(run), await check_levels(run)) == ([], ["ok"])


async def test_dismiss_after_a_snapshot_gives_no_warning(run: Relay, shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    assert "`relay capture dismiss app.orders`" in (await run(*SNAPSHOT, "--destination", "search")).err
    assert (await run("capture", "dismiss", "orders", *OWNER)).err == ""


async def test_removing_a_lost_capture_clears_the_finding(run: Relay) -> None:
    [finding] = await findings(run)
    assert (await run(*command(finding["remedy"], "remove"))).out == "app.orders is no longer captured\n"
    assert await findings(run) == []


async def test_snapshot_of_a_lost_capture_says_how_to_restore_it(run: Relay) -> None:
    rejected = await run(*SNAPSHOT)
    assert (rejected.code, "has lost its capture triggers" in rejected.err) == (5, True)


async def test_dropped_table_is_only_a_warning_until_its_capture_is_removed(run: Relay, shop: Shop) -> None:
    shop.owner.execute("DROP TABLE orders")
    assert (await findings(run), await check_levels(run)) == ([], ["warning"])
    listed = await run("capture", user="capture_owner")
    assert listed.out.endswith("table gone\n")
    assert (await run(*command(listed.err, "remove"))).code == 0
    assert (await run("capture")).out == "no captured tables\n"
