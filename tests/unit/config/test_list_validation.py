"""What is wrong with the result of the query that lists databases."""

import pytest

from relay.config.multidb.list_validation import list_error, validate_rows


def test_a_list_with_a_repeated_column_is_refused() -> None:
    assert list_error(["name", "port", "port"], 1) == "the query returns the column port twice; remove one"


@pytest.mark.parametrize("port", [0, 65_536, "5432,5433", "05432", ""])
def test_a_row_without_a_valid_port_is_left_out(port: object) -> None:
    found = validate_rows([{"name": "north", "port": port}, {"name": "south", "port": 65_535}], hosts=(), named=())
    assert [each.name for each in found.rows] == ["south"]
    assert found.errors == {"north": f"north has the invalid port '{port}'; use a number from 1 to 65535"}
