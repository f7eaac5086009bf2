"""Whatever changes the outbox can be done from the command line, the API and the dashboard."""

from tools.generators.changes_table import PAGE, render_page, table_rows


def test_no_surface_lacks_a_change() -> None:
    assert [row for row in table_rows() if "" in row] == []


def test_the_page_has_the_table() -> None:
    assert PAGE.read_text() == render_page(), "run `make generate`"
