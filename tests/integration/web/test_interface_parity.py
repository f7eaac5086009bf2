"""Whatever changes the outbox can be done from the command line, the API and the dashboard."""

from tools.generators.changes_table import PAGE, surfaces, written


def test_no_surface_lacks_a_change() -> None:
    assert [row for row in surfaces() if "" in row] == []


def test_the_page_has_the_table() -> None:
    assert PAGE.read_text() == written(), "run `make generate`"
