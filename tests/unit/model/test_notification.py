"""The commands that are sent as NOTIFY payloads."""

import pytest
from pydantic import TypeAdapter, ValidationError

from relay.config.value_types import Name
from relay.model.notification import NotifyCommand


def test_notify_command_payloads_stay_compatible_with_earlier_releases() -> None:
    assert (NotifyCommand.POLL, NotifyCommand.RESUME, NotifyCommand.REPLAY) == ("", "resume now", "replay now")


@pytest.mark.parametrize("command", NotifyCommand)
def test_notify_command_payload_is_not_a_valid_destination_name(command: NotifyCommand) -> None:
    with pytest.raises(ValidationError):
        TypeAdapter(Name).validate_python(command.value)
