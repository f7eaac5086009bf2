"""A row becomes a value by the names of its columns."""

from dataclasses import dataclass

import pytest

from relay.database.row import Row, row_maker


@dataclass(frozen=True)
class Order:
    id: int
    status: str
    note: str = "none"


def row(**columns: object) -> Row:
    return row_maker(tuple(name.encode() for name in columns))(columns.values())


def test_the_order_of_columns_and_further_columns_do_not_matter() -> None:
    assert row(more=True, status="paid", id=42).into(Order) == Order(42, "paid")


def test_a_given_field_replaces_its_column() -> None:
    assert row(id=42, status="paid").into(Order, status="open", note="late") == Order(42, "open", "late")


def test_a_prefix_selects_the_columns() -> None:
    assert row(id=1, status="paid", next_id=2, next_status="open").into(Order, prefix="next_") == Order(2, "open")


def test_a_missing_column_is_an_error_that_names_it() -> None:
    with pytest.raises(TypeError, match="status"):
        row(id=42, state="paid").into(Order)
