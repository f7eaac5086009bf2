"""Names and reasons with special characters do not corrupt the relay's messages or the SQL that it prints."""

import pytest

from tests.integration.cli.running import Relay
from tests.integration.cli.shards import Shards, _second, add_job, dsns, query, shards
from tests.support.schema.captured import Shop, shop, shop_dsn

__all__ = ["_second", "dsns", "shards", "shop", "shop_dsn"]  # fixtures


async def test_column_name_with_a_colon_appears_intact_in_a_problem_reported_by_status(
    relay: Relay, shop: Shop
) -> None:
    shop.admin.execute("""
        ALTER TABLE orders ADD "Total: net" integer;
        SELECT outbox.capture('orders', columns => ARRAY['id', 'Total: net']);
        ALTER TABLE orders RENAME "Total: net" TO net
    """)
    status = await relay("status", "--json", RELAY_DATABASE_DSN=shop.dsn)
    [found] = [each for each in status.json["findings"] if each["code"] == "capture_broken"]
    assert found["cause"] == 'app.orders has no column "Total: net", which its capture refers to'
    assert found["remedy"].startswith("correct the columns in the configuration")


@pytest.mark.parametrize("name", ["a: b", "`relay job list`", "two\nlines \\ \u200b"])
async def test_sql_printed_by_check_drops_a_rule_with_special_characters_in_its_name(
    shards: Shards, dsns: dict[str, str], name: str
) -> None:
    shards.configure(dsns)
    rule = f'"{name}"'
    query(dsns["north"], f"CREATE RULE {rule} AS ON DELETE TO outbox.job DO ALSO NOTHING")
    try:
        lines = (await shards("check", "--database", "north")).out.splitlines()
        [line] = [each for each in lines if each.startswith("fault   tables")]
        query(dsns["north"], line.partition("rewrites the statements on outbox.job: ")[2])
        assert query(dsns["north"], "SELECT FROM pg_rewrite WHERE ev_class = 'outbox.job'::regclass") == []
    finally:
        query(dsns["north"], f"DROP RULE IF EXISTS {rule} ON outbox.job")


@pytest.mark.parametrize("why", ["see `relay job list", "see `relay job list`"])
async def test_database_option_is_added_to_suggested_commands_but_not_to_a_pause_reason(
    shards: Shards, dsns: dict[str, str], why: str
) -> None:
    shards.configure(dsns)
    await shards("sync")
    await shards("pause", "billing", "--database", "north", "--why", why)
    checked = (await shards("check")).out
    assert f"paused ({why}): when its receiver is ready, run `relay resume billing --database north`" in checked
    shown = await shards("job", "show", str(add_job(dsns["north"])), "--database", "north", "--json")
    assert f"is paused: {why};" in shown.json["why"]
