"""The commands that travel in a NOTIFY."""

import pytest
from pydantic import TypeAdapter, ValidationError

from relay.config.value_types import Name
from relay.model.notification import Command


def test_the_commands_keep_the_payloads_that_released_replicas_know() -> None:
    assert (Command.POLL, Command.RESUME, Command.REPLAY) == ("", "resume now", "replay now")


@pytest.mark.parametrize("command", Command)
def test_no_destination_can_have_a_command_as_its_name(command: Command) -> None:
    with pytest.raises(ValidationError):
        TypeAdapter(Name).validate_python(command.value)
