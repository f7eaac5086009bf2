"""The cost of a capture with the `columns` option depends on the listed columns rather than on the whole row."""
# ruff: noqa: S608

import re
from pathlib import Path

import pytest

from tests.integration.schema.captures import problems, warnings
from tests.support.schema.captured import Shop, fetch_value

pytestmark = pytest.mark.slow

#: Each conversion of a `mood` value to JSON advances the `conversions` sequence, so tests can count conversions.
COUNTED = """
CREATE TYPE mood AS ENUM ('good'); CREATE SEQUENCE conversions;
CREATE FUNCTION counted(mood) RETURNS json LANGUAGE sql RETURN to_json(nextval('app.conversions'));
CREATE CAST (mood AS json) WITH FUNCTION counted(mood);
"""
NOISE = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, {}) n)"
CHOSEN = "SELECT outbox.capture('orders', columns => '{id,total}')"


def peak_kib(session) -> int:
    status = Path(f"/proc/{session.info.backend_pid}/status")
    return int(re.search(r"VmHWM:\s+(\d+)", status.read_text())[1])


@pytest.mark.linux
def test_large_json_value_in_an_uncaptured_column_is_not_parsed(shop: Shop) -> None:
    shop.owner.execute("ALTER TABLE orders ADD document json")
    shop.owner.execute("INSERT INTO orders (document) SELECT ('[' || repeat('1,', 2000000) || '1]')::json")
    shop.owner.execute(CHOSEN)
    shop.writer.execute("INSERT INTO orders (total) VALUES (1); UPDATE orders SET total = 2 WHERE id = 2")
    before = peak_kib(shop.writer)
    shop.writer.execute("UPDATE orders SET total = 3 WHERE id = 1")
    # Parsing the 4 MB document would use more than 100 MiB of memory.
    assert peak_kib(shop.writer) - before < 8 * 1024
    assert shop.payloads()[-1]["row"] == {"id": 1, "total": 3}


@pytest.mark.parametrize("options", ["", ", tenant => 'account', changed => '{status}', as_text => '{total}'"])
def test_large_and_small_rows_emit_the_same_events(shop: Shop, options: str) -> None:
    shop.owner.execute(f"""ALTER TABLE orders ADD "c" text, ADD "r s" int, ADD document text;
                           SELECT outbox.capture('orders', columns => '{{total,c,r s,total}}'{options})""")
    events = []
    for document in ("''", NOISE.format(1000)):
        shop.writer.execute(f"""
            INSERT INTO orders VALUES (1, 'new', 5, 'acme', 'x', 7, {document});
            UPDATE orders SET total = 6; UPDATE orders SET status = 'paid'; UPDATE orders SET account = 'globex';
            UPDATE orders SET document = document || '!'; UPDATE orders SET id = 2; DELETE FROM orders""")
        events.append(shop.events())
    assert events[0] == events[1]
    assert len(events[0]) >= 5


def test_uncaptured_columns_of_a_large_row_are_not_converted_to_json(shop: Shop) -> None:
    shop.owner.execute(f"{COUNTED} ALTER TABLE orders ADD m mood DEFAULT 'good', ADD document text; {CHOSEN}")
    shop.writer.execute(f"INSERT INTO orders (document) VALUES ({NOISE.format(1000)})")
    assert (len(shop.lanes()), fetch_value(shop.owner, "SELECT is_called FROM conversions")) == (1, False)


def test_large_row_still_emits_events_after_a_captured_column_is_renamed(shop: Shop) -> None:
    shop.owner.execute(f"ALTER TABLE orders ADD document text; {CHOSEN}; ALTER TABLE orders RENAME total TO amount")
    shop.writer.execute(f"INSERT INTO orders (document) VALUES ({NOISE.format(1000)}); UPDATE orders SET amount = 1")
    assert [(each["op"], each["row"]) for each in shop.payloads()] == [("created", {"id": 1}), ("updated", {"id": 1})]


async def test_capture_warns_about_large_values_in_uncaptured_columns(shop: Shop) -> None:
    shop.owner.execute(f"INSERT INTO orders (status) VALUES ({NOISE.format(300_000)})")
    [message] = warnings(shop.owner, CHOSEN)
    assert message.endswith("keep columns that are large and not sent in another table")
    assert await problems(shop.dsn) == {"large_values": message}
    shop.owner.execute("SELECT outbox.capture('orders')")
    assert await problems(shop.dsn) == {}


@pytest.mark.timed
def test_capture_cost_grows_linearly_with_the_number_of_columns(shop: Shop) -> None:
    def milliseconds(columns: int) -> float:
        names = [f"c{n}" for n in range(columns)]
        shop.owner.execute(f"CREATE TABLE t{columns} ({', '.join(f'{each} int DEFAULT 1' for each in names)})")
        shop.owner.execute(f"ALTER TABLE t{columns} ADD PRIMARY KEY (c0)")
        shop.owner.execute(f"SELECT outbox.capture('t{columns}', columns => %s, as_text => %s)", [names, names])
        insert = f"EXPLAIN (ANALYZE, FORMAT JSON) INSERT INTO t{columns} (c0) SELECT generate_series(%s::int, %s)"
        return min(fetch_value(shop.writer, insert, 20 * n, 20 * n + 19)[0]["Execution Time"] for n in range(5))

    assert milliseconds(1600) < 2 * 8 * milliseconds(200)
