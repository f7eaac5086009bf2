"""The `databases.listed` query may return columns of any type, so that unexpected columns can be reported by name."""

from psycopg.conninfo import make_conninfo

from relay.multidb.listing import read_list


async def test_time_columns_are_read_with_any_datestyle_and_intervalstyle(database: str) -> None:
    dsn = make_conninfo(database, options="-c DateStyle=German -c IntervalStyle=iso_8601")
    columns, _ = await read_list(dsn, "SELECT now() AS created_at, interval '1 day' AS trial", limit=1, timeout_s=30)
    assert columns == ["created_at", "trial"]
