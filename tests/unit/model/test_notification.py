"""The commands that travel in a NOTIFY."""

import pytest
from pydantic import TypeAdapter, ValidationError

from relay.config.value_types import Name
from relay.model.notification import NotifyCommand


def test_the_commands_keep_the_payloads_that_released_replicas_know() -> None:
    assert (NotifyCommand.POLL, NotifyCommand.RESUME, NotifyCommand.REPLAY) == ("", "resume now", "replay now")


@pytest.mark.parametrize("command", NotifyCommand)
def test_no_destination_can_have_a_command_as_its_name(command: NotifyCommand) -> None:
    with pytest.raises(ValidationError):
        TypeAdapter(Name).validate_python(command.value)
