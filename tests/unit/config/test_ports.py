"""A port may come from a variable, as platforms hand it out."""

import pytest

from tests.support.config_loading import Load, LoadErrors

WEB = "web: {port: {env: PORT}}"


def test_a_port_is_read_from_a_variable(loaded: Load) -> None:
    assert loaded(WEB, PORT="5000").web.port == 5000


def test_without_the_variable_nothing_is_served(loaded: Load) -> None:
    assert loaded(WEB).web.port == 0


@pytest.mark.parametrize("text", ["65536", "-1", "hunter2"])
def test_a_variable_that_is_no_port_is_named_and_not_quoted(refused: LoadErrors, text: str) -> None:
    [line] = refused(WEB, PORT=text)
    assert line.endswith("web.port: env PORT: expected a port from 0 to 65535")


def test_a_missing_file_with_a_port_is_an_error(refused: LoadErrors) -> None:
    [line] = refused("web: {port: {file: /nowhere}}")
    assert "file /nowhere cannot be read" in line
