"""`Row.into` converts a database row to a dataclass by matching column names to fields."""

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


def test_row_conversion_ignores_column_order_and_extra_columns() -> None:
    assert row(more=True, status="paid", id=42).into(Order) == Order(42, "paid")


def test_keyword_argument_overrides_the_column_of_the_same_name() -> None:
    assert row(id=42, status="paid").into(Order, status="open", note="late") == Order(42, "open", "late")


def test_prefix_argument_selects_the_columns_to_convert() -> None:
    assert row(id=1, status="paid", next_id=2, next_status="open").into(Order, prefix="next_") == Order(2, "open")


def test_missing_column_raises_an_error_with_the_column_name() -> None:
    with pytest.raises(TypeError, match="status"):
        row(id=42, state="paid").into(Order)
