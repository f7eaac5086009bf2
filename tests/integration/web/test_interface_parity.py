"""Every operation that changes the outbox is available in the CLI, the API and the dashboard."""

from tools.generators.changes_table import PAGE, render_page, table_rows


def test_every_write_operation_exists_in_the_cli_api_and_dashboard() -> None:
    assert [row for row in table_rows() if "" in row] == []


def test_generated_interface_table_in_the_docs_is_up_to_date() -> None:
    assert PAGE.read_text() == render_page(), "run `make generate`"
