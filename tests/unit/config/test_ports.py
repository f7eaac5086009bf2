"""A port setting can reference an environment variable, which is how hosting platforms assign ports."""

import pytest

from tests.support.config_loading import Load, LoadErrors

WEB = "web: {port: {env: PORT}}"


def test_a_port_is_read_from_a_variable(loaded: Load) -> None:
    assert loaded(WEB, PORT="5000").web.port == 5000


def test_unset_port_variable_disables_the_web_server(loaded: Load) -> None:
    assert loaded(WEB).web.port == 0


@pytest.mark.parametrize("text", ["65536", "-1", "hunter2"])
def test_invalid_port_error_names_the_variable_but_not_its_value(refused: LoadErrors, text: str) -> None:
    [line] = refused(WEB, PORT=text)
    assert line.endswith("web.port: env PORT: expected a port from 0 to 65535")


def test_port_reference_to_a_missing_file_is_rejected(refused: LoadErrors) -> None:
    [line] = refused("web: {port: {file: /nowhere}}")
    assert "file /nowhere cannot be read" in line
