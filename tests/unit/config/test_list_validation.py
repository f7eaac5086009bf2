"""Validation of the rows returned by the query that lists databases."""

import pytest

from relay.config.multidb.list_validation import list_error, validate_rows


def test_list_query_with_a_duplicate_column_is_rejected() -> None:
    assert list_error(["name", "port", "port"], 1) == "the query returns the column port twice; remove one"


@pytest.mark.parametrize("port", [0, 65_536, "5432,5433", "05432", ""])
def test_row_with_an_invalid_port_is_skipped_and_reported(port: object) -> None:
    found = validate_rows([{"name": "north", "port": port}, {"name": "south", "port": 65_535}], hosts=(), named=())
    assert [each.name for each in found.rows] == ["south"]
    assert found.errors == {"north": f"north has the invalid port '{port}'; use a number from 1 to 65535"}
